"""What tells one version of a file of the PKI from another, without showing a secret."""

import hashlib
import re
from pathlib import PurePosixPath

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_public_key

from kbootstrap.pki.keys import public_of, public_pem
from kbootstrap.pki.pem import certificates

SHOWN = 16
"""Hexadecimal digits: enough to tell a handful of versions apart."""

_PUBLIC_KEY = re.compile(rb"-----BEGIN (?:RSA )?PUBLIC KEY-----[^-]+-----END (?:RSA )?PUBLIC KEY-----")


def identity(path: PurePosixPath, content: bytes) -> str:
    """A short digest of what a PEM file means; a private key's is that of its public key.

    Raises ValueError when the content is not what belongs at `path`.
    """
    return hashlib.sha256(_meaning(path, content)).hexdigest()[:SHOWN]


def _meaning(path: PurePosixPath, content: bytes) -> bytes:
    if path.suffix == ".key":
        return public_of(content)
    if path.suffix == ".pub":
        blocks = public_keys(content)
    else:
        blocks = [certificate.public_bytes(Encoding.DER) for certificate in certificates(content)]
    if not blocks:
        raise ValueError("no public key" if path.suffix == ".pub" else "no certificate")
    if len(blocks) != content.count(b"-----BEGIN "):
        raise ValueError("a PEM block is truncated or of the wrong type")
    return b"".join(blocks)


def public_keys(content: bytes) -> list[bytes]:
    """Every public key (PEM) in a file of certificates or public keys; raises ValueError at a damaged one."""
    try:
        keys = [load_pem_public_key(block) for block in _PUBLIC_KEY.findall(content)]
    except UnsupportedAlgorithm as error:
        raise ValueError(str(error)) from error
    return [public_pem(key) for key in (*keys, *(certificate.public_key() for certificate in certificates(content)))]
