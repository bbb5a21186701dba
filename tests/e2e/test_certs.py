"""Certificates on real hosts: listing, renewal under client requests, and recovery after expiry."""

import base64
import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from kbootstrap.components.cluster.renewal import TIMER
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from tests.e2e.observe import running_units
from tests.e2e.probe import Probe, probing
from tests.e2e.testbed import Testbed

API_PORT = 6443
BROKEN = 7
"""The exit code of `certs check` when something needs attention."""

CAS = tuple(f"/etc/kubernetes/pki/{name}" for name in ("ca", "etcd/ca", "front-proxy-ca"))
LONG_AGO = datetime.now(UTC) - timedelta(days=400)

USERS = "etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy flanneld"
"""The services that have a certificate, or a kubeconfig with one."""


def certificates(testbed: Testbed, code: int = 0) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(testbed.run("certs", "check", "--json").expect(code).out)["listed"]
    return found


@pytest.fixture(scope="module")
def testbed(keys_journey: Testbed) -> Testbed:
    return keys_journey


def test_all_certificates_are_listed_and_valid(testbed: Testbed) -> None:
    found = certificates(testbed)
    assert {one["host"] for one in found} == set(testbed.spec.hosts)
    assert min(one["days_left"] for one in found) > 360
    testbed.run("certs", "check", "--days", "400").expect(BROKEN, "next: `kbootstrap certs renew`")


@pytest.mark.variant("renewal")
def test_all_certificates_are_renewed_without_a_failed_request(testbed: Testbed) -> None:
    units, serials = running_units(testbed), _serials(testbed)
    with probing(_reader(testbed)) as probe:
        renewed = testbed.run("certs", "renew", "--all").expect()
    testbed.note(f"{renewed.timing}\n{probe.summary(probe.requests[0].began)}")
    assert probe.failures() == [], probe.summary(probe.requests[0].began)
    assert not _serials(testbed) & serials
    after = running_units(testbed)
    restarted = {line.split("Id=")[1].split(".")[0] for host in units for line in units[host] ^ after[host]}
    assert restarted == set(USERS.split())
    testbed.require_converged()


@pytest.mark.variant("renewal")
def test_a_cluster_recovers_from_expired_certificates(testbed: Testbed) -> None:
    """The etcd members reject each other, so none can be healthy until all have new certificates."""
    testbed.on_all(f"systemctl stop {TIMER}")
    for host, script in _expiring(testbed).items():
        testbed.ssh(host, "sh -eu", stdin=script)
    testbed.on_all(f"systemctl --no-block restart {USERS} 2>/dev/null || true")
    assert "is healthy" not in testbed.ssh("cp1", "etcdctl --command-timeout=5s endpoint health 2>&1", check=False)
    faulty = [one for one in certificates(testbed, BROKEN) if one["faults"]]
    assert {why for one in faulty for why in one["faults"]} == {"it has expired"}
    testbed.run("status").expect(BROKEN, "has expired", "`kbootstrap certs renew`")
    renewed = testbed.run("certs", "renew").expect()
    testbed.note(renewed.timing)
    certificates(testbed)
    testbed.require_converged()


def _reader(testbed: Testbed) -> Probe:
    """A probe that reads an object as an administrator. A stopping apiserver still serves that, but fails /readyz."""
    kubeconfig, credentials = (testbed.directory / name for name in ("reader.conf", "reader.pem"))
    testbed.run("kubeconfig", "--output", str(kubeconfig)).expect()
    has = parse_credentials(kubeconfig.read_bytes())
    credentials.write_bytes(has.certificate + has.key)
    path = "/api/v1/namespaces/kube-system"
    return Probe(str(testbed.spec.vip), API_PORT, has.ca.decode(), path=path, credentials=credentials)


def _serials(testbed: Testbed) -> set[str]:
    """The serial numbers of all certificate files, except those of the CAs."""
    own = "find /etc/kubernetes/pki /var/lib/kubelet/pki -name '*.crt' ! -name '*ca.crt'"
    output = testbed.on_all(f"for f in $({own}); do openssl x509 -noout -serial -in $f; done")
    return {line for text in output.values() for line in text.splitlines()}


def _expiring(testbed: Testbed) -> dict[str, str]:
    """By host: a shell script that replaces each CA-issued certificate with an expired one."""
    pairs = [[testbed.ssh("cp1", f"cat {path}.{kind}").encode() for kind in ("crt", "key")] for path in CAS]
    signers = {parse_certificate(certificate).subject: CA(certificate, key) for certificate, key in pairs}
    scripts = dict.fromkeys(testbed.spec.hosts, "")
    for one in certificates(testbed):
        host, path = one["host"], one["path"]
        if path.removesuffix(".crt") not in CAS:
            for file, content in _expired(signers, path, testbed.ssh(host, f"cat {path}").encode()):
                scripts[host] += f"echo {base64.b64encode(content).decode()} | base64 -d >{file}\n"
    return scripts


def _expired(signers: Mapping[str, CA], path: str, content: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the files of an equivalent but expired certificate or kubeconfig."""
    has = parse_credentials(content)
    parsed = parse_certificate(has.certificate or content)
    certificate, key = issue_certificate(signers[parsed.issuer], parsed.spec, LONG_AGO, 365)
    if has.certificate:
        for old, new in ((has.certificate, certificate), (has.key, key)):
            content = content.replace(base64.b64encode(old), base64.b64encode(new))
        yield path, content
    else:
        yield path, certificate
        yield path.replace(".crt", ".key"), key
