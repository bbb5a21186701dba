"""Issuing of CA and leaf certificates."""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kbootstrap.errors import Advice, InvalidInput, PkiUnusable
from kbootstrap.pki.ca import CA
from kbootstrap.pki.keys import load_private, new_key, private_pem
from kbootstrap.pki.pem import PEM
from kbootstrap.pki.spec import CertificateSpec

CLOCK_SKEW = timedelta(minutes=5)
"""How far certificates are backdated, so that hosts whose clocks are behind accept them immediately."""
_FOREVER = timedelta(days=36500)


def create_ca(common_name: str, organization: str, now: datetime, days: int, key: bytes | None = None) -> CA:
    """Create a self-signed CA. Pass `key` to issue a new certificate for an existing private key (PEM)."""
    private = new_key() if key is None else load_private(key)
    name = _name(common_name, (organization,))
    builder = _builder(name, name, private.public_key(), now, now + timedelta(days=days))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(_key_usage(signs_certificates=True), critical=True)
    key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(private.public_key())
    builder = builder.add_extension(key_id, critical=False)
    return CA(builder.sign(private, SHA256()).public_bytes(PEM), private_pem(private))


def cross_sign(ca: CA, successor: x509.Certificate, now: datetime) -> bytes:
    """Certify a generated CA with its predecessor `ca`, so that clients that trust only `ca` accept what it signs.

    The cross-certificate does not expire: it is useful only while `ca` is valid, and must never need attention.
    """
    builder = _builder(successor.subject, ca.signer.subject, successor.public_key(), now, now + _FOREVER)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(_key_usage(signs_certificates=True), critical=True)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier(key_identifier(ca.signer), None, None), critical=False)
    return builder.sign(load_private(ca.key), SHA256()).public_bytes(PEM)


def issue_certificate(
    ca: CA, spec: CertificateSpec, now: datetime, days: float, private: bytes | None = None
) -> tuple[bytes, bytes]:
    """Issue a certificate for `spec`. Return it and its private key, both PEM. The key is `private`, or a new one.

    The certificate never outlives the CA. Raises InvalidInput for names that are not valid in a certificate, and
    PkiUnusable if the CA has expired or is damaged.
    """
    try:
        signer = ca.signer
    except ValueError as error:
        raise PkiUnusable(
            f"a CA's certificate or key on the host is damaged: {error}",
            hint=Advice("{} replaces the damaged file with a copy from the other control-plane hosts", "up"),
        ) from error
    end = min(now + timedelta(days=days), signer.not_valid_after_utc)
    if end <= now:
        raise PkiUnusable(
            f"the CA {signer.subject.rfc4514_string()} expired on {end:%Y-%m-%d} and cannot sign certificates",
            hint=Advice("{} replaces the CAs", "rotate all --no-backup"),
        )
    key = new_key() if private is None else load_private(private)
    try:
        subject = _name(spec.common_name, spec.organizations)
        builder = _builder(subject, signer.subject, key.public_key(), now, end)
        for extension, critical in _leaf_extensions(spec, signer):
            builder = builder.add_extension(extension, critical=critical)
    except ValueError as error:
        raise InvalidInput(
            f"cannot issue a certificate for {spec.common_name!r}: {error}",
            hint="names are limited to 64 characters and hostnames must be ASCII: shorten the names in the inventory",
        ) from error
    return builder.sign(load_private(ca.key), SHA256()).public_bytes(PEM), private_pem(key)


def _name(common_name: str, organizations: tuple[str, ...]) -> x509.Name:
    groups = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, name) for name in organizations]
    return x509.Name([*groups, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _builder(
    subject: x509.Name, issuer: x509.Name, key: CertificatePublicKeyTypes, now: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _leaf_extensions(spec: CertificateSpec, signer: x509.Certificate) -> list[tuple[x509.ExtensionType, bool]]:
    extensions: list[tuple[x509.ExtensionType, bool]] = [
        (x509.BasicConstraints(ca=False, path_length=None), True),
        (_key_usage(signs_certificates=False), True),
        (x509.AuthorityKeyIdentifier(key_identifier(signer), None, None), False),
    ]
    usages = [ExtendedKeyUsageOID.SERVER_AUTH] * spec.server + [ExtendedKeyUsageOID.CLIENT_AUTH] * spec.client
    if usages:
        extensions.append((x509.ExtendedKeyUsage(usages), False))
    names: list[x509.GeneralName] = [x509.DNSName(name) for name in spec.names]
    names += [x509.IPAddress(address) for address in spec.addresses]
    if names:
        extensions.append((x509.SubjectAlternativeName(names), False))
    return extensions


def key_identifier(signer: x509.Certificate) -> bytes:
    """Return the authority key identifier for certificates that `signer` issues.

    The CA's own subject key identifier is preferred: a CA created by another tool may not use the usual digest.
    """
    try:
        return signer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(signer.public_key()).digest


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    """Build the key usage extension. ECDSA keys sign handshakes and do not encipher."""
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
