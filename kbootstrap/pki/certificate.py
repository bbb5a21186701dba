"""Certificate inspection and validation."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.pki.keys import public_key_of, public_pem
from kbootstrap.pki.pem import CACHED, PEM, certificates, first_certificate, is_signed_by
from kbootstrap.pki.spec import CertificateSpec

MAX_RENEWAL_FRACTION = 2 / 3
"""A certificate is never renewed with more than this fraction of its lifetime left, regardless of `renew_before`.
Otherwise every run would reissue a certificate whose lifetime is shorter than `renew_before`."""
OF_ANOTHER_CA = "it was issued by another CA"


@dataclass(frozen=True, slots=True)
class CertificateInfo:
    """The parsed fields of a certificate. Times are in UTC."""

    spec: CertificateSpec
    subject: str
    issuer: str
    not_before: datetime
    not_after: datetime


def parse_certificate(pem: bytes) -> CertificateInfo:
    """Parse the first certificate in `pem`. Raises ValueError if there is none."""
    return _parse_fields(first_certificate(pem))


def parse_certificates(pem: bytes) -> tuple[CertificateInfo, ...]:
    """Parse all certificates in `pem`, in order. Return an empty tuple if any is malformed."""
    try:
        return tuple(_parse_fields(certificate) for certificate in certificates(pem))
    except ValueError:
        return ()


def issued_by(pem: bytes, ca: CA) -> bool:
    """Return whether `ca`, or a CA bundled with it, signed the first certificate in `pem`.

    Raises ValueError if `pem` has no certificate.
    """
    return is_signed_by(first_certificate(pem), certificates(ca.certificate))


def is_issued_for(spec: CertificateSpec, pem: bytes, ca: CA) -> bool:
    """Return whether the first certificate in `pem` is for exactly `spec`, and signed with the key of `ca`."""
    chain = parse_certificates(pem)
    return bool(chain) and not _spec_defects(chain[0].spec, spec) and is_signed_by(first_certificate(pem), [ca.signer])


def is_premature(not_before: datetime, now: datetime) -> bool:
    """Return whether a certificate is not yet valid, by more than clocks may differ."""
    return not_before > now + CLOCK_SKEW


def needs_renewal(not_before: datetime, not_after: datetime, now: datetime, renew_before: timedelta) -> bool:
    """Return whether a certificate is due for renewal, also because a wrong clock has made it not yet valid."""
    return is_premature(not_before, now) or not_after - now < min(
        renew_before, (not_after - not_before) * MAX_RENEWAL_FRACTION
    )


def is_out_of_date(pem: bytes, now: datetime) -> bool:
    """Return whether `pem` contains a certificate, and the first one has expired or is not yet valid."""
    return any(
        actual.not_after <= now or is_premature(actual.not_before, now) for actual in parse_certificates(pem)[:1]
    )


def days_left(not_after: datetime, now: datetime) -> int:
    """Return the number of whole days until `not_after`; negative once it has passed."""
    return (not_after - now) // timedelta(days=1)


def reissue_reasons(
    spec: CertificateSpec,
    certificate: bytes,
    key: bytes,
    ca: CA,
    now: datetime,
    renew_before: timedelta,
    since: datetime | None = None,
) -> tuple[str, ...]:
    """Return human-readable reasons to reissue a certificate (PEM, empty if missing); none if it is valid.

    If `since` is set, a certificate issued before that time must also be reissued.
    """
    if not certificate:
        return ("there is no certificate",)
    try:
        parsed = first_certificate(certificate)
        actual = _parse_fields(parsed)
    except ValueError:
        return ("the certificate cannot be read",)
    signer = ca.signer
    return (
        *(_lifetime_defects(actual, signer, now, renew_before) or _age_defects(actual, since)),
        *_spec_defects(actual.spec, spec),
        *([] if is_signed_by(parsed, [signer]) else [OF_ANOTHER_CA]),
        *_key_defects(parsed, key),
        *(["its chain has changed"] if spec.server and not certificate.endswith(ca.chain) else []),
    )


def served_chain(ca: CA, former: bytes) -> bytes:
    """Return the chain for a new server certificate: the CA's or, if that is unknown, the one in the `former` file."""
    try:
        chain = list(certificates(former))[1:]
    except ValueError:
        chain = []
    is_current = chain and chain[0].public_key() == ca.signer.public_key()
    return ca.chain or b"".join(certificate.public_bytes(PEM) for certificate in chain if is_current)


@lru_cache(maxsize=CACHED)
def _parse_fields(certificate: x509.Certificate) -> CertificateInfo:
    def subject(oid: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(oid))

    names = _extension_values(certificate, x509.SubjectAlternativeName)
    addresses = (name.value for name in names if isinstance(name, x509.IPAddress))
    usages = _extension_values(certificate, x509.ExtendedKeyUsage)
    return CertificateInfo(
        spec=CertificateSpec(
            common_name=next(iter(subject(NameOID.COMMON_NAME)), ""),
            organizations=subject(NameOID.ORGANIZATION_NAME),
            names=tuple(name.value for name in names if isinstance(name, x509.DNSName)),
            addresses=tuple(address for address in addresses if isinstance(address, IPv4Address | IPv6Address)),
            server=ExtendedKeyUsageOID.SERVER_AUTH in usages,
            client=ExtendedKeyUsageOID.CLIENT_AUTH in usages,
        ),
        subject=certificate.subject.rfc4514_string(),
        issuer=certificate.issuer.rfc4514_string(),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )


def _extension_values(
    certificate: x509.Certificate, kind: type[x509.SubjectAlternativeName | x509.ExtendedKeyUsage]
) -> tuple[object, ...]:
    return tuple(value for entry in certificate.extensions if isinstance(entry.value, kind) for value in entry.value)


def _lifetime_defects(
    actual: CertificateInfo, signer: x509.Certificate, now: datetime, renew_before: timedelta
) -> list[str]:
    if actual.not_before > now:
        return [f"it is not valid before {actual.not_before:%Y-%m-%d %H:%M} UTC"]
    if actual.not_after <= now:
        return [f"it expired on {actual.not_after:%Y-%m-%d}"]
    if actual.not_after >= signer.not_valid_after_utc:
        return []  # the CA expires no later, so renewal would not extend it
    if needs_renewal(actual.not_before, actual.not_after, now, renew_before):
        return [f"it has {days_left(actual.not_after, now)} days left"]
    return []


def _age_defects(actual: CertificateInfo, since: datetime | None) -> list[str]:
    issued = actual.not_before + CLOCK_SKEW
    return [f"it was issued at {issued:%Y-%m-%d %H:%M} UTC"] if since is not None and issued < since else []


def _spec_defects(actual: CertificateSpec, wanted: CertificateSpec) -> list[str]:
    reasons = []
    if actual.common_name != wanted.common_name:
        reasons.append(f"it is for {actual.common_name or 'an empty common name'}, not for {wanted.common_name}")
    if set(actual.organizations) != set(wanted.organizations):
        reasons.append(f"groups: {_difference(actual.organizations, wanted.organizations)}")
    before, after = (*actual.names, *actual.addresses), (*wanted.names, *wanted.addresses)
    if set(before) != set(after):
        reasons.append(f"names: {_difference(before, after)}")
    if (actual.server, actual.client) != (wanted.server, wanted.client):
        reasons.append(f"usages: {_describe_usages(actual)} -> {_describe_usages(wanted)}")
    return reasons


def _difference(before: tuple[object, ...], after: tuple[object, ...]) -> str:
    old, new = set(map(str, before)), set(map(str, after))
    return " ".join([f"+{name}" for name in sorted(new - old)] + [f"-{name}" for name in sorted(old - new)])


def describe_purpose(spec: CertificateSpec) -> str:
    """Describe a certificate's subject and usages."""
    name = spec.common_name or " ".join(spec.names)
    groups = f" ({', '.join(spec.organizations)})" if spec.organizations else ""
    return f"{name}{groups}, {_describe_usages(spec)}" if spec.server or spec.client else f"{name}{groups}"


def _describe_usages(spec: CertificateSpec) -> str:
    return " and ".join(["server"] * spec.server + ["client"] * spec.client) or "none"


def _key_defects(certificate: x509.Certificate, key: bytes) -> list[str]:
    if not key:
        return ["there is no key"]
    try:
        matches = public_key_of(key) == public_pem(certificate.public_key())
    except ValueError:
        return ["the key cannot be read"]
    return [] if matches else ["the key does not match the certificate"]
