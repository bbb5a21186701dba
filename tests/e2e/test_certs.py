"""Certificates on real hosts: listing, renewal under client requests, and recovery after expiry."""

import pytest

from kbootstrap.components.cluster.renewal import TIMER
from tests.support.e2e.certificates import BROKEN, USERS, _expiring, _reader, certificates
from tests.support.e2e.observe import running_units
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed


@pytest.fixture(scope="module")
def testbed(keys_journey: Testbed) -> Testbed:
    return keys_journey


def test_all_certificates_are_listed_and_valid(testbed: Testbed) -> None:
    found = certificates(testbed)
    assert {one["host"] for one in found} == set(testbed.spec.hosts)
    assert min(one["days_left"] for one in found) > 360
    testbed.run("certs", "check", "--minimum-days", "400").expect(BROKEN, "next: `kbootstrap certs renew`")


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


def _serials(testbed: Testbed) -> set[str]:
    """The serial numbers of all certificate files, except those of the CAs."""
    own = "find /etc/kubernetes/pki /var/lib/kubelet/pki -name '*.crt' ! -name '*ca.crt'"
    output = testbed.on_all(f"for f in $({own}); do openssl x509 -noout -serial -in $f; done")
    return {line for text in output.values() for line in text.splitlines()}
