"""The key with which a cluster's etcd hosts sign their backups. agent/storage/signatures.py has the rules."""

import base64
from collections.abc import Iterable
from functools import lru_cache

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kbootstrap.agent.storage.signatures import KeyFile, endorsement, parse_key_file
from kbootstrap.pki.keys import load_private, new_key, private_pem

_ALGORITHM = ec.ECDSA(hashes.SHA256())


def new_signing_key(trusted: Iterable[str] = ()) -> KeyFile:
    """Generate a key that also trusts these signers."""
    key = new_key()
    return trusting(KeyFile(_signer_of(key), (), (), private_pem(key)), trusted)


def successor_of(former: KeyFile) -> KeyFile:
    """Generate the key that replaces another. Whoever trusts that one trusts it too."""
    key = new_signing_key(former.trusted)
    signature = base64.b64encode(sign(former, endorsement(key.signer))).decode()
    return key._replace(endorsements=((former.signer, signature), *former.endorsements))


def trusting(key: KeyFile, signers: Iterable[str]) -> KeyFile:
    """Add to the signers that a key's hosts trust."""
    return key._replace(trusted=tuple(sorted({key.signer, *key.trusted, *signers})))


def current_key(contents: Iterable[bytes]) -> KeyFile | None:
    """Return the latest intact key among the hosts' files, trusting all that any trusts; None if there is none."""
    keys = [*filter(None, map(parse_key_file, contents))]
    latest = max(filter(_is_intact, keys), key=lambda key: len(key.endorsements), default=None)
    return latest and trusting(latest, (signer for key in keys for signer in key.trusted))


def sign(key: KeyFile, message: bytes) -> bytes:
    """Sign a message. Raises ValueError if the private key is damaged."""
    return _private(key).sign(message, _ALGORITHM)


@lru_cache(maxsize=4096)  # each backup is listed by several hosts
def verify(signer: str, message: bytes, signature: bytes) -> bool:
    """Whether a signer has signed a message."""
    try:
        key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), bytes.fromhex(signer))
        key.verify(signature, message, _ALGORITHM)
    except InvalidSignature, ValueError:
        return False
    return True


def _private(key: KeyFile) -> ec.EllipticCurvePrivateKey:
    if not isinstance(private := load_private(key.private), ec.EllipticCurvePrivateKey):
        raise ValueError("the signing key is not an ECDSA key")
    return private


def _is_intact(key: KeyFile) -> bool:
    try:
        return verify(key.signer, b"", sign(key, b""))
    except ValueError:
        return False


def _signer_of(key: ec.EllipticCurvePrivateKey) -> str:
    point = key.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)
    return point.hex()
