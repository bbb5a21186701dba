"""Parsing of a CA's certificate and key files, in the formats that PKI tools and editors save them in."""

import base64
import codecs
import re
import warnings
from collections.abc import Iterator

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_der_private_key, pkcs7

from kbootstrap.model.values.fields import InvalidValue

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_DER_SEQUENCE = b"\x30"
_ENCRYPTED = ("the key is protected by a passphrase", "decrypt it: openssl pkey -in FILE -out NEW_FILE")
_CONVERT = "convert PKCS #12 with: openssl pkcs12 -in FILE -noenc -out NEW_FILE"


def parse_chain(content: bytes) -> tuple[x509.Certificate, ...]:
    """Return the CA's certificate, followed by its issuers as far as the file has them. Their order there is free.

    Raises InvalidValue unless the certificates form one chain.
    """
    try:
        certs = [cert for der in _blocks(content, ("CERTIFICATE", "PKCS7")) for cert in _certificates(der)]
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension:
        certs = []
    if not certs:
        raise InvalidValue("it contains no readable certificate", f"PEM, DER or PKCS #7; {_CONVERT}")
    # Of several certificates for one key, such as a renewed one and its predecessor, the one that expires last counts.
    certs.sort(key=lambda cert: cert.not_valid_after_utc, reverse=True)
    certs = [
        cert for at, cert in enumerate(certs) if all(cert.public_key() != other.public_key() for other in certs[:at])
    ]
    ends = [cert for cert in certs if not any(is_issuer(cert, other) for other in certs if other != cert)]
    if len(ends) != 1:
        names = "; ".join(cert.subject.rfc4514_string() for cert in ends or certs)
        raise InvalidValue(f"its certificates are not one chain: {names}", "keep only the CA and all its issuers")
    chain = ends
    while issuer := next((cert for cert in certs if cert not in chain and is_issuer(cert, chain[-1])), None):
        chain.append(issuer)
    return tuple(chain)


def parse_key(content: bytes) -> PrivateKeyTypes:
    """Return the private key in a file. Raises InvalidValue unless there is exactly one, without a passphrase."""
    if "Proc-Type: 4,ENCRYPTED" in _text(content):
        raise InvalidValue(*_ENCRYPTED)
    try:
        # Validating an RSA key takes up to a second, and every command loads the inventory. Signing validates it.
        (key,) = (
            load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)
            for der in _blocks(content, ("PRIVATE KEY",))
        )
    except TypeError:
        raise InvalidValue(*_ENCRYPTED) from None
    except ValueError, UnsupportedAlgorithm:
        raise InvalidValue("it does not contain exactly one readable private key", f"PEM or DER; {_CONVERT}") from None
    return key


def is_issuer(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Whether `issuer` signed `certificate`. For an algorithm that cannot be verified, such as SHA-1, names decide."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, TypeError:
        return False
    except ValueError, UnsupportedAlgorithm:
        return certificate.issuer == issuer.subject
    return True


def extension[E: x509.ExtensionType](certificate: x509.Certificate, kind: type[E]) -> E | None:
    """Return the value of a certificate's extension, or None if it has none of that kind."""
    return next((entry.value for entry in certificate.extensions if isinstance(entry.value, kind)), None)


def _certificates(der: bytes) -> list[x509.Certificate]:
    try:
        certs = [x509.load_der_x509_certificate(der)]
    except ValueError:
        with warnings.catch_warnings(
            action="ignore"
        ):  # openssl and Windows write BER, which is accepted with a warning
            certs = pkcs7.load_der_pkcs7_certificates(der)
    for certificate in certs:
        _ = certificate.public_key(), certificate.extensions, certificate.subject, certificate.issuer  # parsed lazily
    return certs


def _blocks(content: bytes, labels: tuple[str, ...]) -> Iterator[bytes]:
    """Yield the DER of each PEM block whose label ends in one of `labels`, or of a file in DER or bare base64."""
    text = _text(content)
    blocks = _BLOCK.findall(text)
    if len(blocks) != text.count("-----BEGIN "):
        raise ValueError("a PEM block is truncated")
    if not blocks:
        yield content if content.startswith(_DER_SEQUENCE) else base64.b64decode(text.encode())
    yield from (base64.b64decode(body.encode()) for label, body in blocks if label.endswith(labels))


def _text(content: bytes) -> str:
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return content.decode("utf-16" if is_utf16 else "utf-8-sig", errors="replace")
