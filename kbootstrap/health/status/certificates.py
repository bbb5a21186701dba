"""`certs check`: check the expiry and issuer of every certificate on the hosts.

The Kubernetes API is not used, so this also works on a cluster that is down because of its certificates.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

from kbootstrap.components.daemons import DAEMONS, credentials, issuer
from kbootstrap.errors import Advice
from kbootstrap.facts.installed.certificates import APPLICATIONS_DIR, CertificateFile
from kbootstrap.hosts.gather import ReadFailure, gather_facts
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.validation.server_certificates import EXPIRY_WARNING
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import (
    CertificateInfo,
    days_left,
    describe_purpose,
    is_premature,
    issued_by,
    needs_renewal,
    parse_certificates,
)

_ROTATIONS = {
    **dict(zip(paths.CA_CERTIFICATES, ("ca", "etcd-ca", "front-proxy-ca"), strict=True)),
    paths.CA_SIGNER: "ca",
}
"""The argument of `kbootstrap rotate` that replaces each CA file."""
_ISSUERS = {
    path: issuer(path) for daemon in DAEMONS for path in daemon.credentials if path not in paths.CA_CERTIFICATES
}
"""The issuing CA of each certificate and kubeconfig that kbootstrap manages."""


@dataclass(frozen=True, slots=True)
class CheckedCertificate:
    """A certificate on a host. `days_left` is None if it is unreadable; `faults` lists why it needs attention."""

    host: str
    path: PurePosixPath
    purpose: str
    days_left: int | None
    issuer: str
    faults: tuple[str, ...]
    other_advice: str | None = None
    """How to renew it, if another tool manages the cluster."""

    @property
    def advice(self) -> str:
        """The advice for fixing the certificate's faults."""
        if self.other_advice:
            return self.other_advice
        is_lost = self.days_left is None and self.path in (*paths.CA_CERTIFICATES, *_ISSUERS)
        return Advice("{} restores it", "up") if is_lost else renewal_advice(self.path)


@dataclass(frozen=True, slots=True)
class Certificates:
    """The certificates of all hosts that could be read: faulty ones first, then by expiry."""

    listed: tuple[CheckedCertificate, ...]
    unread: Mapping[str, ReadFailure]

    @property
    def faulty(self) -> tuple[CheckedCertificate, ...]:
        return tuple(certificate for certificate in self.listed if certificate.faults)


def check_certificates(cluster: Cluster, days: int | None) -> Certificates:
    """Check the certificates of every reachable host, in one round trip each.

    A certificate needs attention if it has fewer than `days` left or, if `days` is None, if `up` would renew it.
    """
    wanted = layout_of(cluster).certificates
    answers = gather_facts(cluster, lambda _host: (wanted,))
    files = {name: facts[wanted] for name, facts in answers.seen.items()}
    return Certificates(validate_certificates(cluster, files, datetime.now(UTC), days), answers.unread)


def validate_certificates(
    cluster: Cluster, files: Mapping[str, Sequence[CertificateFile]], now: datetime, days: int | None = None
) -> tuple[CheckedCertificate, ...]:
    """Check each host's certificates for presence, expiry and issuer. Return all of them, faulty ones first."""
    cas, layout = _majority_cas(files), layout_of(cluster)
    known = layout.credentials({*paths.CA_CERTIFICATES, *_ISSUERS})

    def is_expiring(path: PurePosixPath, details: CertificateInfo) -> bool:
        if days is not None:
            return days_left(details.not_after, now) < days or is_premature(details.not_before, now)
        return needs_renewal(details.not_before, details.not_after, now, renew_before(cluster, path))

    checked = []
    for host, file in ((host, file) for host, held in files.items() for file in held):
        certificates = parse_certificates(file.pem)[: 1 if file.path in _ISSUERS else None]  # without a server's chain
        if not certificates and (file.pem or file.path in known):
            checked.append(CheckedCertificate(host, file.path, "", None, "", ("it cannot be read",)))
        for number, details in enumerate(certificates):
            left = days_left(details.not_after, now)
            expiry = "it has expired" if left < 0 else f"it has {left} days left"
            if is_premature(details.not_before, now):
                expiry = f"it is not yet valid: not before {details.not_before:%Y-%m-%d %H:%M} UTC"
            faults = (
                *((expiry,) if is_expiring(file.path, details) else ()),
                *(_issuer_faults(file, cas) if number == 0 and file.path in known else ()),
            )
            checked.append(
                CheckedCertificate(host, file.path, describe_purpose(details.spec), left, details.issuer, faults)
            )
    for host, held in files.items():
        absent = credentials(cluster, cluster.host(host)) - {file.path for file in held}
        checked += [CheckedCertificate(host, path, "", None, "", ("it is missing or empty",)) for path in absent]
    checked = [replace(certificate, other_advice=layout.renewal_advice(certificate.path)) for certificate in checked]
    return tuple(
        sorted(
            checked,
            key=lambda certificate: (
                not certificate.faults,
                certificate.days_left or 0,
                certificate.path,
                certificate.host,
            ),
        )
    )


def unusable_credentials(cluster: Cluster, host: Host, files: Sequence[CertificateFile]) -> list[PurePosixPath]:
    """The certificates and kubeconfigs that the host's daemons need but that are missing or contain no certificate."""
    return sorted(credentials(cluster, host) - {file.path for file in files if parse_certificates(file.pem)})


def renew_before(cluster: Cluster, path: PurePosixPath) -> timedelta:
    """How long before its expiry the certificate at `path` is due for renewal."""
    if path.is_relative_to(APPLICATIONS_DIR):
        return EXPIRY_WARNING
    lifetimes = cluster.settings.certificates
    return timedelta(days=lifetimes.ca_warning_days if path in _ROTATIONS else lifetimes.renew_before_days)


def renewal_advice(path: PurePosixPath) -> str:
    """The advice for a certificate that is expiring or has the wrong issuer."""
    if path in _ROTATIONS:
        return Advice("{} replaces it; `up` installs a renewed CA of your own", f"rotate {_ROTATIONS[path]}")
    if path.is_relative_to(APPLICATIONS_DIR):
        return Advice("renew the certificate in the inventory, then run {}", "up")
    if path in _ISSUERS:
        return Advice("{} reissues it", "certs renew")
    return "it is not managed by kbootstrap: whoever installed it must renew it"


def _majority_cas(files: Mapping[str, Sequence[CertificateFile]]) -> dict[PurePosixPath, bytes]:
    """The cluster's CA certificates, by path: the version that most hosts have."""
    held: dict[PurePosixPath, Counter[bytes]] = {}
    for file in (file for of_host in files.values() for file in of_host):
        if file.path in paths.CA_CERTIFICATES and parse_certificates(file.pem):
            held.setdefault(file.path, Counter())[file.pem] += 1
    return {path: counts.most_common(1)[0][0] for path, counts in held.items()}


def _issuer_faults(file: CertificateFile, cas: Mapping[PurePosixPath, bytes]) -> tuple[str, ...]:
    """The faults to report if the file's first certificate is not the cluster's CA or not issued by it."""
    if file.path in paths.CA_CERTIFICATES:
        return () if file.pem == cas[file.path] else ("most hosts have a different CA",)
    ca = _ISSUERS.get(file.path)
    if ca is None or (ca in cas and issued_by(file.pem, CA(cas[ca], b""))):
        return ()
    return (f"it was not issued by the cluster's {ca.relative_to(paths.PKI)}",)
