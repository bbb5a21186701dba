"""An upgrade goes ahead without a dead worker and a drained control-plane host, and both catch up afterward."""

import json

import pytest

from kbootstrap.checks.check import Check
from kbootstrap.checks.conditions import WorkloadSet, are_available
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.facts.kubernetes.pods import with_labels
from kbootstrap.facts.kubernetes.workloads import Workload
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.model.load import load_inventory
from tests.support.e2e.observe import running_units
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import cordoned, report, versions
from tests.support.e2e.versions import DEFAULT, NEWER
from tests.support.e2e.waiting import wait_until

LABELS = {"app": "everywhere"}
POD = {
    "tolerations": [{"operator": "Exists"}],
    "containers": [{"name": "pause", "image": "registry.k8s.io/pause:3.10.2"}],
}
DAEMON_SET = {
    "apiVersion": "apps/v1",
    "kind": "DaemonSet",
    "metadata": {"name": "everywhere"},
    "spec": {"selector": {"matchLabels": LABELS}, "template": {"metadata": {"labels": LABELS}, "spec": POD}},
}
UPGRADE = ("upgrade", "--to", NEWER, "--limit", "!w2")


@pytest.fixture(scope="module")
def testbed(hosts_journey: Testbed) -> Testbed:
    return hosts_journey


def test_hosts_that_are_away_catch_up_later(testbed: Testbed) -> None:
    testbed.ssh("cp2", "kubectl apply -f -", stdin=json.dumps(DAEMON_SET))
    testbed.kubectl("rollout status daemonset/everywhere --timeout=50s")
    testbed.run("node", "drain", "cp1").expect()
    # Kubernetes would take five minutes to replace the pods of a dead node.
    testbed.ssh(
        "cp2", "kubectl drain w2 --ignore-daemonsets --force --delete-emptydir-data && kubectl uncordon w2", timeout=120
    )
    with testbed.without_power("cp1"), testbed.without_power("w2"):
        testbed.run("upgrade", "--to", NEWER, "--plan").expect(4, "w2")
        testbed.note(testbed.run(*UPGRADE, "--limit", "!cp3", "--plan").expect(5, "version skew policy", "cp3").text)
        done = testbed.run(*UPGRADE, "--probe-rate", "8", "--report", str(testbed.directory / "away.html"))
        testbed.note(done.text)
        found = report(testbed, done, "away")
        assert f"Left behind: cp1 ({DEFAULT}), w2 ({DEFAULT})" in done.text
        rollout = "kubectl rollout status daemonset/everywhere --timeout=2s"
        assert testbed.ssh("cp2", f"{rollout} >/dev/null || echo incomplete") == "incomplete"
        pods = WorkloadSet(
            [Workload("default", "daemonsets/everywhere")], with_labels("default", "app=everywhere"), minimum=3
        )
        cluster = load_inventory(testbed.inventory)
        with connect_unidentified(cluster, [cluster.host("cp2")]) as (connections, _):
            wait_for_check(Check("everywhere", are_available([pods], ["cp1", "w2"]), 10), "cp2", connections, 1)
        testbed.note(testbed.run("status").expect(7, f"runs Kubernetes {DEFAULT}", f"upgrade --to {NEWER}").text)
    wait_until(lambda: "w2" in testbed.ready_nodes(host="cp2"), seconds=120, what="w2 is Ready with its old version")
    before = running_units(testbed)
    assert f"upgrade --to {NEWER}" in testbed.run("up").text
    assert running_units(testbed)["w2"] == before["w2"]
    testbed.note(testbed.run("upgrade", "--no-probes").expect(0, f"Left behind: cp1 ({DEFAULT}).").timing)
    testbed.note(testbed.run("node", "resume", "cp1").expect().timing)
    assert running_units(testbed)["cp2"] == before["cp2"]
    assert versions(testbed) == {NEWER}
    assert not cordoned(testbed)
    testbed.kubectl("delete daemonset everywhere")
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()
    assert found["unnoticed"], found["problems"]
