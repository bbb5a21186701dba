"""Which certificates need attention: those of components, the CAs, and those of applications."""

import io
from pathlib import PurePosixPath

from rich.console import Console

from kbootstrap.cli.commands.certs import show_certificates
from kbootstrap.facts.installed.certificates import APPLICATIONS_DIR, CertificateFile
from kbootstrap.health.status.certificates import (
    Certificates,
    renewal_advice,
    validate_certificates,
)
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.pki import paths
from tests.support.golden.contexts import NOW
from tests.support.status.certificates import CAS, CLUSTER, OTHER_CA, SERVING, Files, check_hosts, leaf, valid_files

APPLICATION = PurePosixPath(APPLICATIONS_DIR) / "shop.crt"


def faults(changed: Files, *, later: int = 0, days: int | None = None) -> list[tuple[str, PurePosixPath, str]]:
    found = check_hosts(changed, later=later, days=days)
    return [(one.host, one.path, "; ".join(one.faults)) for one in found if one.faults]


def test_valid_certificates_have_no_faults_and_are_sorted_by_expiry() -> None:
    assert faults({}) == []
    assert [one.days_left for one in check_hosts({SERVING: leaf(CAS[paths.CA_CERTIFICATE], 300)})][:2] == [
        300,
        365,
    ]


def test_expiring_certificates() -> None:
    short = {SERVING: leaf(CAS[paths.CA_CERTIFICATE], 30)}
    assert faults(short, later=5) == []  # it has more than two thirds of its life, so `up` leaves it
    assert faults(short, later=15) == [("cp1", SERVING, "it has 15 days left")]
    assert faults(short, later=31) == [("cp1", SERVING, "it has expired")]
    assert faults(short, days=40) == [("cp1", SERVING, "it has 30 days left")]
    assert len(faults({}, later=306)) == len(check_hosts({})) - 3 * len(CAS)


def test_wrong_issuer() -> None:
    foreign = {SERVING: leaf(OTHER_CA)}
    assert faults(foreign) == [("cp1", SERVING, "it was not issued by the cluster's ca.crt")]
    other = {paths.ETCD_CA_CERTIFICATE: OTHER_CA.certificate}
    assert faults(other) == [("cp1", paths.ETCD_CA_CERTIFICATE, "most hosts have a different CA")]
    mistaken = {paths.PKI / "apiserver-etcd-client.crt": leaf(CAS[paths.CA_CERTIFICATE])}
    assert [why for _, _, why in faults(mistaken)] == ["it was not issued by the cluster's etcd/ca.crt"]


def test_damaged_certificates() -> None:
    assert faults({SERVING: b""}) == [("cp1", SERVING, "it cannot be read")]
    assert faults({SERVING: leaf(OTHER_CA)[:200]}) == [("cp1", SERVING, "it cannot be read")]
    assert faults({paths.CA_CERTIFICATE: b""}) == [("cp1", paths.CA_CERTIFICATE, "it cannot be read")]
    assert faults({paths.KUBERNETES / "resolv.conf": b""}) == []


def test_without_a_ca_no_certificate_is_valid() -> None:
    found = validate_certificates(CLUSTER, {"cp1": [CertificateFile(SERVING, leaf(OTHER_CA))]}, NOW)
    assert [one.faults for one in found if one.path == SERVING] == [("it was not issued by the cluster's ca.crt",)]


def test_files_that_are_missing_or_empty_need_attention() -> None:
    lost = {paths.CA_CERTIFICATE, paths.KUBERNETES / "kubelet.conf"}
    files = {"cp1": valid_files(), "w1": {path: pem for path, pem in valid_files().items() if path not in lost}}
    found = validate_certificates(
        CLUSTER, {h: [CertificateFile(*one) for one in held.items()] for h, held in files.items()}, NOW
    )
    assert {(one.host, one.path, one.faults) for one in found if one.faults} == {
        ("w1", path, ("it is missing or empty",)) for path in lost
    }


def test_application_certificates_and_chains_are_not_renewed_by_kbootstrap() -> None:
    chain = {APPLICATION: leaf(OTHER_CA, 90) + OTHER_CA.certificate}
    assert [one.days_left for one in check_hosts(chain) if one.path == APPLICATION] == [90, 3650]
    assert faults(chain, later=70) == []
    assert faults(chain, later=80) == [("cp1", APPLICATION, "it has 10 days left")]
    assert "inventory" in renewal_advice(APPLICATION)
    assert "certs renew" in renewal_advice(SERVING)
    assert "not managed by kbootstrap" in renewal_advice(paths.KUBERNETES / "webhook.pem")
    assert "`kbootstrap rotate etcd-ca`" in renewal_advice(paths.ETCD_CA_CERTIFICATE)


def test_output() -> None:
    found = Certificates(check_hosts({SERVING: leaf(OTHER_CA)}), {"w1": ReadFailure("no route to host", "look")})
    console = Console(width=200, record=True, file=io.StringIO())
    show_certificates(found, console)
    screen = console.export_text()
    assert screen.splitlines()[1].split()[:4] == ["✗", "cp1", "365", str(SERVING)]
    assert "✗ w1: no route to host" in screen
    assert "next: `kbootstrap certs renew` reissues it" in screen
    assert f"{len(found.listed)} certificates, 1 needs attention." in screen
