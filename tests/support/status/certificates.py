"""The certificates of a healthy cluster."""

from collections.abc import Mapping
from datetime import timedelta
from pathlib import PurePosixPath

from kbootstrap.components.daemons import DAEMONS, issuer
from kbootstrap.facts.installed.certificates import CertificateFile
from kbootstrap.health.status.certificates import CheckedCertificate, validate_certificates
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.golden.contexts import NOW, TOPOLOGIES, pki

CLUSTER = TOPOLOGIES["vip"]
CAS = {
    paths.CA_CERTIFICATE: pki().kubernetes,
    paths.ETCD_CA_CERTIFICATE: pki().etcd,
    paths.FRONT_PROXY_CA_CERTIFICATE: pki().front_proxy,
}
SERVING = paths.PKI / "apiserver.crt"
OTHER_CA = create_ca("kubernetes-ca", "demo", NOW, 3650)
Files = Mapping[PurePosixPath, bytes]


def valid_files() -> dict[PurePosixPath, bytes]:
    """All certificate files of a control-plane host."""
    issued = {path: leaf(CAS[issuer(path)]) for daemon in DAEMONS for path in daemon.credentials}
    return issued | {path: ca.certificate for path, ca in CAS.items()}


def leaf(ca: CA, days: int = 365) -> bytes:
    return issue_certificate(ca, CertificateSpec("web", server=True), NOW, days)[0]


def check_hosts(changed: Files, *, later: int = 0, days: int | None = None) -> tuple[CheckedCertificate, ...]:
    """The faults of three hosts, one of which has unexpected files."""
    hosts = {"cp1": valid_files() | dict(changed), "cp2": valid_files(), "cp3": valid_files()}
    files = {host: [CertificateFile(path, pem) for path, pem in held.items()] for host, held in hosts.items()}
    return validate_certificates(CLUSTER, files, NOW + timedelta(days=later), days)
