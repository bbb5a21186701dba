"""Private and public keys: ECDSA on P-256.

Kubernetes and etcd support such keys everywhere. Generating one takes microseconds, compared with tenths of a second
for RSA, which only signs service account tokens: other software verifies those.
"""

from functools import lru_cache

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes

from kbootstrap.model.sections.service_accounts import KeyType

SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
"""A key that can sign. Adopted clusters and supplied CAs may have RSA keys everywhere."""


def new_key() -> ec.EllipticCurvePrivateKey:
    """Generate a private key."""
    return ec.generate_private_key(ec.SECP256R1())


def new_rsa_key() -> rsa.RSAPrivateKey:
    """Generate an RSA key of kubeadm's size."""
    return rsa.generate_private_key(65537, 2048)


def type_of(private: bytes) -> KeyType:
    """Return the type of a private key. Raises ValueError if `private` is not a private key."""
    return "rsa" if isinstance(load_private(private), rsa.RSAPrivateKey) else "ecdsa"


def private_pem(key: SigningKey) -> bytes:
    """Serialize a private key as unencrypted PKCS #8."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def public_pem(key: PublicKeyTypes) -> bytes:
    """Serialize a public key as PEM; equal keys give equal bytes."""
    return key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)


@lru_cache  # a CA's key is needed for every certificate
def load_private(pem: bytes) -> SigningKey:
    """Load the private key in `pem`. Raises ValueError unless it is an unencrypted ECDSA or RSA key."""
    try:
        key = serialization.load_pem_private_key(pem, password=None, unsafe_skip_rsa_key_validation=True)
    except TypeError as error:
        raise ValueError("the private key is encrypted with a passphrase, which is not supported") from error
    except UnsupportedAlgorithm as error:
        raise ValueError("the private key is neither ECDSA nor RSA") from error
    if not isinstance(key, SigningKey):
        raise ValueError("the private key is neither ECDSA nor RSA")
    if isinstance(key, rsa.RSAPrivateKey) and not _is_consistent(key.private_numbers()):
        raise ValueError("the RSA key is damaged")
    return key


def _is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Check the equations of RFC 8017, 3.2, which any damage breaks. OpenSSL's primality tests take up to a second."""
    factors = ((key.p, key.dmp1), (key.q, key.dmq1))
    return (
        min(key.p, key.q) > 1
        and key.p * key.q == key.public_numbers.n
        and key.q * key.iqmp % key.p == 1
        and all(
            key.d % (prime - 1) == part and part * key.public_numbers.e % (prime - 1) == 1 for prime, part in factors
        )
    )


def public_key_of(private: bytes) -> bytes:
    """Return the public key (PEM) of a private key. Raises ValueError if `private` is not a private key."""
    return public_pem(load_private(private).public_key())
