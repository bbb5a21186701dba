"""Digests that distinguish versions of a PKI file without revealing secrets."""

import base64
import hashlib
import re
from pathlib import PurePosixPath

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

from kbootstrap.pki.keys import public_key_of, public_pem
from kbootstrap.pki.pem import certificates

_DIGEST_LENGTH = 16
"""Digest length in hexadecimal digits: enough to distinguish a few versions."""

_PUBLIC_KEY = re.compile(rb"-----BEGIN (?:RSA )?PUBLIC KEY-----[^-]+-----END (?:RSA )?PUBLIC KEY-----")


def content_digest(path: PurePosixPath, content: bytes) -> str:
    """Return a short digest of a PEM file's parsed content. A private key has the digest of its public key.

    Raises ValueError if the content is not of the type expected at `path`.
    """
    return hashlib.sha256(_canonical_content(path, content)).hexdigest()[:_DIGEST_LENGTH]


def _canonical_content(path: PurePosixPath, content: bytes) -> bytes:
    if path.suffix == ".key":
        return public_key_of(content)
    if path.suffix == ".pub":
        blocks = public_keys(content)
    else:
        blocks = [certificate.public_bytes(Encoding.DER) for certificate in certificates(content)]
    if not blocks:
        raise ValueError("the file has no public key" if path.suffix == ".pub" else "the file has no certificate")
    if len(blocks) != content.count(b"-----BEGIN "):
        raise ValueError("a PEM block is truncated or of the wrong type")
    return b"".join(blocks)


def public_keys(content: bytes) -> list[bytes]:
    """Return all public keys (PEM) in a file of certificates or public keys. Raises ValueError if one is damaged."""
    try:
        keys = [load_pem_public_key(block) for block in _PUBLIC_KEY.findall(content)]
    except UnsupportedAlgorithm as error:
        raise ValueError(str(error)) from error
    return [public_pem(key) for key in (*keys, *(certificate.public_key() for certificate in certificates(content)))]


def key_ids(content: bytes) -> list[str]:
    """Return the ID of each of `public_keys(content)`, computed like the `kid` of a service account token."""
    keys = (load_pem_public_key(pem) for pem in public_keys(content))
    digests = (hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)) for key in keys)
    return [base64.urlsafe_b64encode(digest.digest()).decode().rstrip("=") for digest in digests]
