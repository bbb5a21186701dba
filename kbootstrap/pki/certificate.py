"""What a certificate says, and what is wrong with it."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import IPv4Address, IPv6Address

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kbootstrap.pki.authority import Authority
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.pki.keys import public_of, public_pem
from kbootstrap.pki.pem import certificates, first_certificate, is_signed_by
from kbootstrap.pki.spec import CertificateSpec

LONGEST_RENEWAL_SHARE = 2 / 3
"""A certificate is never renewed with more than this share of its life left, whatever `renew_before` says:
one that is shorter than `renew_before` would be issued anew by every run."""


@dataclass(frozen=True, slots=True)
class CertificateFacts:
    """What a certificate says. Times are in UTC."""

    spec: CertificateSpec
    subject: str
    issuer: str
    not_before: datetime
    not_after: datetime


def inspect(pem: bytes) -> CertificateFacts:
    """What the first certificate in `pem` says; raises ValueError when there is none."""
    return _facts(first_certificate(pem))


def inspect_all(pem: bytes) -> tuple[CertificateFacts, ...]:
    """What every certificate in `pem` says, in order; none when one of them is broken."""
    try:
        return tuple(_facts(certificate) for certificate in certificates(pem))
    except ValueError:
        return ()


def issued_by(pem: bytes, authority: Authority) -> bool:
    """Whether a CA of the bundle signed the first certificate in `pem`; raises ValueError when there is none."""
    return is_signed_by(first_certificate(pem), certificates(authority.certificate))


def is_due(not_before: datetime, not_after: datetime, now: datetime, renew_before: timedelta) -> bool:
    """Whether so little of a certificate's lifetime is left that it is time for another."""
    return not_after - now < min(renew_before, (not_after - not_before) * LONGEST_RENEWAL_SHARE)


def has_expired(pem: bytes, now: datetime) -> bool:
    """Whether there is a certificate in `pem`, and clients refuse it by now."""
    return any(said.not_after <= now for said in inspect_all(pem)[:1])


def days_left(not_after: datetime, now: datetime) -> int:
    """Whole days until `not_after`; negative after it."""
    return (not_after - now) // timedelta(days=1)


def defects(
    spec: CertificateSpec,
    certificate: bytes,
    key: bytes,
    authority: Authority,
    now: datetime,
    renew_before: timedelta,
    since: datetime | None = None,
) -> tuple[str, ...]:
    """Why a certificate (PEM, empty when there is none) must be issued anew, for people; empty when it is good.

    With `since`, one that was issued earlier is not.
    """
    if not certificate:
        return ("there is no certificate",)
    try:
        parsed = first_certificate(certificate)
        said = _facts(parsed)
    except ValueError:
        return ("the certificate cannot be read",)
    signer = authority.signer
    return (
        *(_lifetime_defects(said, signer, now, renew_before) or _age_defects(said, since)),
        *_spec_defects(said.spec, spec),
        *([] if is_signed_by(parsed, [signer]) else ["it was issued by another authority"]),
        *_key_defects(parsed, key),
    )


def _facts(certificate: x509.Certificate) -> CertificateFacts:
    def subject(oid: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(oid))

    names, usages = tuple(_alternative_names(certificate)), _usages(certificate)
    return CertificateFacts(
        spec=CertificateSpec(
            common_name=next(iter(subject(NameOID.COMMON_NAME)), ""),
            organizations=subject(NameOID.ORGANIZATION_NAME),
            names=tuple(name.value for name in names if isinstance(name, x509.DNSName)),
            addresses=tuple(
                name.value
                for name in names
                if isinstance(name, x509.IPAddress) and isinstance(name.value, IPv4Address | IPv6Address)
            ),
            server=ExtendedKeyUsageOID.SERVER_AUTH in usages,
            client=ExtendedKeyUsageOID.CLIENT_AUTH in usages,
        ),
        subject=certificate.subject.rfc4514_string(),
        issuer=certificate.issuer.rfc4514_string(),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )


def _alternative_names(certificate: x509.Certificate) -> Iterable[x509.GeneralName]:
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()


def _usages(certificate: x509.Certificate) -> tuple[x509.ObjectIdentifier, ...]:
    try:
        return tuple(certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except x509.ExtensionNotFound:
        return ()


def _lifetime_defects(
    said: CertificateFacts, signer: x509.Certificate, now: datetime, renew_before: timedelta
) -> list[str]:
    if said.not_before > now:
        return [f"it is not valid before {said.not_before:%Y-%m-%d %H:%M} UTC"]
    left = said.not_after - now
    if left <= timedelta(0):
        return [f"it expired on {said.not_after:%Y-%m-%d}"]
    if said.not_after >= signer.not_valid_after_utc:
        return []  # a new one would not last longer
    if is_due(said.not_before, said.not_after, now, renew_before):
        return [f"it has {days_left(said.not_after, now)} days left"]
    return []


def _age_defects(said: CertificateFacts, since: datetime | None) -> list[str]:
    issued = said.not_before + CLOCK_SKEW
    return [f"it was issued at {issued:%Y-%m-%d %H:%M} UTC"] if since is not None and issued < since else []


def _spec_defects(said: CertificateSpec, wanted: CertificateSpec) -> list[str]:
    found = []
    if said.common_name != wanted.common_name:
        found.append(f"it is for {said.common_name or 'nobody'}, not for {wanted.common_name}")
    if set(said.organizations) != set(wanted.organizations):
        found.append(f"groups: {_difference(said.organizations, wanted.organizations)}")
    before, after = (*said.names, *said.addresses), (*wanted.names, *wanted.addresses)
    if set(before) != set(after):
        found.append(f"names: {_difference(before, after)}")
    if (said.server, said.client) != (wanted.server, wanted.client):
        found.append(f"usages: {usages_text(said)} -> {usages_text(wanted)}")
    return found


def _difference(before: tuple[object, ...], after: tuple[object, ...]) -> str:
    gone = [f"-{name}" for name in sorted({str(name) for name in before} - {str(name) for name in after})]
    new = [f"+{name}" for name in sorted({str(name) for name in after} - {str(name) for name in before})]
    return " ".join(new + gone)


def purpose(spec: CertificateSpec) -> str:
    """Whom a certificate is for, and what it may be used for, in words."""
    name = spec.common_name or " ".join(spec.names)
    groups = f" ({', '.join(spec.organizations)})" if spec.organizations else ""
    return f"{name}{groups}, {usages_text(spec)}" if spec.server or spec.client else f"{name}{groups}"


def usages_text(spec: CertificateSpec) -> str:
    """What a certificate may be used for, in words."""
    return " and ".join(["server"] * spec.server + ["client"] * spec.client) or "none"


def _key_defects(certificate: x509.Certificate, key: bytes) -> list[str]:
    if not key:
        return ["there is no key"]
    try:
        matches = public_of(key) == public_pem(certificate.public_key())
    except ValueError:
        return ["the key cannot be read"]
    return [] if matches else ["the key belongs to another certificate"]
