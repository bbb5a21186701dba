"""Drills measure what a pod sees, with the budgets of the fast timing."""

import time

import pytest

from benchmarks import failover
from kbootstrap.drills.run.pod_view import STAY_READY, TITLES
from kbootstrap.events import ignore
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.load import load_inventory
from kbootstrap.probes.cluster.pod import PodPace
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.kinds import POD_DNS
from tests.support.e2e.drilling import drilled
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Testbed:
    return drills_journey


def test_a_pod_barely_notices_a_hung_apiserver(testbed: Testbed) -> None:
    original = testbed.inventory.read_text()
    urls = {"live": "https://kubernetes.default.svc/livez", "typo": "http://missing.default.svc"}
    testbed.change({"drills": {"urls": {name: {"url": url, "budget_seconds": 15} for name, url in urls.items()}}})
    try:
        outcome, [result] = drilled(testbed, "apiserver-hang", options=("--probe-rate", "5"))
    finally:
        testbed.inventory.write_text(original)
    outcome.expect(0, "url.typo is not probed", "no such name")
    measured = {one["limit"]["what"] for one in result["measured"]}
    assert measured == {"requests", "apiserver is restarted", *TITLES.values(), "url.live", STAY_READY}
    assert set(testbed.on_all("grep -sl 'LISTENER[S]' /proc/[0-9]*/cmdline || true").values()) == {""}


def test_a_dead_worker_leaves_its_service_and_dns_keeps_working(testbed: Testbed) -> None:
    [result] = failover.measure_cluster(load_inventory(testbed.inventory), 1, testbed.note, ["worker-power-off"])
    dns, service, api = (result.seconds[title] for title in TITLES.values())
    assert dns is not None and dns <= 2, result
    assert api is not None and api <= 5, result
    assert service is not None and service > 5, result
    assert result.seconds[STAY_READY] == 0
    assert not [finding for finding in result.findings if "are allowed" in finding]


def test_dns_keeps_working_while_the_nodes_own_pods_are_replaced_broken_and_deleted(testbed: Testbed) -> None:
    cluster, settings = load_inventory(testbed.inventory), ProbeSettings(rate=5, pod=PodPace())
    local = "--namespace=kube-system daemonset/coredns-local"
    with connect_hosts(cluster) as connections, probe_cluster(cluster, connections, ignore, settings) as recording:
        testbed.ssh("cp1", f"kubectl rollout restart {local} && kubectl rollout status {local}", timeout=120)
        for command in (f"set image {local} coredns=registry.invalid/none", f"delete {local}"):
            testbed.kubectl(command)
            time.sleep(8)
        [dns] = (track for track in recording.pod_tracks() if track.name == POD_DNS)
    assert "dns-not-local" in testbed.run("status").text
    testbed.run("up").expect(0, "is ready")
    wait_until(lambda: "dns-not-local" not in testbed.run("status").text, seconds=60, what="each node has its DNS pod")
    assert (dns.requests > 15, list(dns.failures)) == (True, [])
