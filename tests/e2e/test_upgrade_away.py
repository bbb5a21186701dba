"""An upgrade goes ahead without a dead worker and a drained control-plane host, and both catch up afterward."""

import json

import pytest

from kbootstrap.checks.absent_nodes import tolerating_absent
from tests.e2e.bed import Bed
from tests.e2e.conftest import wait_until
from tests.e2e.observe import running_units
from tests.e2e.test_upgrade import cordoned, report, versions
from tests.e2e.versions import DEFAULT, NEWER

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
def bed(hosts_journey: Bed) -> Bed:
    return hosts_journey


def test_hosts_that_are_away_catch_up_later(bed: Bed) -> None:
    bed.ssh("cp2", "kubectl apply -f -", stdin=json.dumps(DAEMON_SET))
    bed.kubectl("rollout status daemonset/everywhere --timeout=50s")
    bed.run("node", "drain", "cp1").expect()
    # Kubernetes would take five minutes to replace the pods of a dead node.
    bed.ssh(
        "cp2", "kubectl drain w2 --ignore-daemonsets --force --delete-emptydir-data && kubectl uncordon w2", timeout=120
    )
    with bed.without_power("cp1"), bed.without_power("w2"):
        bed.run("upgrade", "--to", NEWER, "--plan").expect(4, "w2")
        bed.note(bed.run(*UPGRADE, "--limit", "!cp3", "--plan").expect(5, "version skew policy", "cp3").text)
        done = bed.run(*UPGRADE, "--probe-rate", "8", "--report", str(bed.directory / "away.html"))
        bed.note(done.text)
        found = report(bed, done, "away")
        assert f"Left behind: cp1 ({DEFAULT}), w2 ({DEFAULT})" in done.text
        rollout = "kubectl rollout status daemonset/everywhere --timeout=2s"
        assert bed.ssh("cp2", f"{rollout} >/dev/null || echo incomplete") == "incomplete"
        bed.ssh("cp2", tolerating_absent(rollout, "kubectl", ["cp1", "w2"], "--selector=app=everywhere", minimum=3))
        bed.note(bed.run("status").expect(7, f"runs Kubernetes {DEFAULT}", f"upgrade --to {NEWER}").text)
    wait_until(lambda: "w2" in bed.ready_nodes(host="cp2"), seconds=120, what="w2 is Ready with its old version")
    before = running_units(bed)
    assert f"upgrade --to {NEWER}" in bed.run("up").text
    assert running_units(bed)["w2"] == before["w2"]
    bed.note(bed.run("upgrade", "--no-probes").expect(0, f"Left behind: cp1 ({DEFAULT}).").timing)
    bed.note(bed.run("node", "resume", "cp1").expect().timing)
    assert running_units(bed)["cp2"] == before["cp2"]
    assert versions(bed) == {NEWER}
    assert not cordoned(bed)
    bed.kubectl("delete daemonset everywhere")
    bed.run("status").expect(0, "healthy")
    bed.require_converged()
    assert found["unnoticed"], found["problems"]
