"""Parsing of PEM certificates."""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding

PEM = Encoding.PEM

CACHED = 2**14
"""How many certificates are kept parsed: a run reads each of them several times, and the CAs on every host."""

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def certificates(content: bytes) -> Iterator[x509.Certificate]:
    """Yield the certificates in `content` in order, ignoring other text. Raises ValueError at a malformed one."""
    return map(_load, _CERTIFICATE.findall(content))


@lru_cache(maxsize=CACHED)
def _load(block: bytes) -> x509.Certificate:
    try:
        certificate = x509.load_pem_x509_certificate(block)
        certificate.public_key()  # parsed lazily
    except (x509.InvalidVersion, UnsupportedAlgorithm) as error:
        raise ValueError(str(error)) from error
    return certificate


def first_certificate(content: bytes) -> x509.Certificate:
    """Return the first certificate in `content`. Raises ValueError if there is none."""
    for certificate in certificates(content):
        return certificate
    raise ValueError("the PEM data contains no certificate")


def is_signed_by(certificate: x509.Certificate, issuers: Iterable[x509.Certificate]) -> bool:
    """Whether one of `issuers` signed the certificate."""
    return any(_has_signed(issuer, certificate) for issuer in issuers)


@lru_cache(maxsize=CACHED)
def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    with suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        certificate.verify_directly_issued_by(issuer)
        return True
    return False
