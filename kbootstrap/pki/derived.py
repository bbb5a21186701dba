"""Secrets derived from the cluster's CA key. They are the same in every run, so they need not be stored."""

import base64
import hashlib
from dataclasses import dataclass, field
from datetime import UTC, datetime

import bcrypt
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from kbootstrap.pki.ca import Pki
from kbootstrap.pki.keys import load_private
from kbootstrap.pki.pem import PEM

_BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPT64 = "./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"

_COST = 8
"""The bcrypt cost. It takes 15 ms of CPU time, and clients authenticate on every request."""
_SYNCTHING = "syncthing"
"""The only name that Syncthing accepts in a certificate by default."""
_CHECK_INTERVAL, _GROUP_LENGTH = 13, 7
"""A device ID has a check digit after every 13 characters and is written in groups of 7."""


@dataclass(frozen=True, slots=True)
class Device:
    """A host's Syncthing identity. The ID is the digest of its certificate."""

    id: str
    certificate: bytes
    key: bytes = field(repr=False)


def derive_secret(pki: Pki, purpose: str, length: int = 32) -> bytes:
    """Derive bytes for `purpose` that are unpredictable without the cluster's CA key."""
    return derive_from_key(pki.kubernetes.key, purpose, length)


def derive_from_key(private: bytes, purpose: str, length: int = 32) -> bytes:
    """Derive bytes for `purpose` from a private key in PEM. Raises ValueError if that is damaged."""
    key = load_private(private).private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    return HKDF(algorithm=SHA256(), length=length, salt=None, info=f"kbootstrap {purpose}".encode()).derive(key)


def derive_device(pki: Pki, host: str) -> Device:
    """Derive a host's Syncthing identity from the CA key. It never expires and is known before the host exists."""
    certificate, key = self_signed(derive_secret(pki, f"device {host}"), _SYNCTHING)
    digest = hashlib.sha256(x509.load_pem_x509_certificate(certificate).public_bytes(Encoding.DER)).digest()
    return Device(_device_id(digest), certificate, key)


def self_signed(secret: bytes, common_name: str, *extensions: x509.ExtensionType) -> tuple[bytes, bytes]:
    """Return a certificate that never expires and its key, PEM. The same 32 bytes always give the same pair."""
    key = Ed25519PrivateKey.from_private_bytes(secret)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(datetime(2020, 1, 1, tzinfo=UTC))
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    certificate = builder.not_valid_after(datetime(2200, 1, 1, tzinfo=UTC)).sign(key, None)
    return certificate.public_bytes(PEM), key.private_bytes(PEM, PrivateFormat.PKCS8, NoEncryption())


def _device_id(digest: bytes) -> str:
    """Format a device ID as described in "Understanding Device IDs" in the Syncthing documentation."""
    text = base64.b32encode(digest).decode().rstrip("=")
    groups = [text[at : at + _CHECK_INTERVAL] for at in range(0, len(text), _CHECK_INTERVAL)]
    checked = "".join(group + _check_digit(group) for group in groups)
    return "-".join(checked[at : at + _GROUP_LENGTH] for at in range(0, len(checked), _GROUP_LENGTH))


def _check_digit(group: str) -> str:
    """Compute the Luhn mod 32 check digit. Syncthing doubles every second digit from the left, not the right."""
    total = 0
    for position, character in enumerate(group):
        number = _BASE32.index(character) * (1 + position % 2)
        total += number // 32 + number % 32
    return _BASE32[-total % 32]


def htpasswd(pki: Pki, user: str, password: bytes) -> str:
    """Return an htpasswd line. The salt is deterministic, so the file changes only when a password does."""
    salt = base64.b64encode(derive_secret(pki, f"salt {user} {hashlib.sha256(password).hexdigest()}", 16)).decode()[:22]
    bcrypt_salt = salt.translate(str.maketrans(_BASE64, _BCRYPT64))
    return f"{user}:{bcrypt.hashpw(password, f'$2b${_COST:02}${bcrypt_salt}'.encode()).decode()}\n"
