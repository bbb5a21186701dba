"""An upgrade goes ahead without a dead worker and a drained control-plane host, and both catch up afterward."""

import json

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


def test_hosts_that_are_away_catch_up_later(plain: Bed) -> None:
    plain.ssh("cp2", "kubectl apply -f -", stdin=json.dumps(DAEMON_SET))
    plain.kubectl("rollout status daemonset/everywhere --timeout=50s")
    plain.run("node", "drain", "cp1").expect()
    # Kubernetes would take five minutes to replace the pods of a dead node.
    plain.ssh(
        "cp2", "kubectl drain w2 --ignore-daemonsets --force --delete-emptydir-data && kubectl uncordon w2", timeout=120
    )
    with plain.without_power("cp1"), plain.without_power("w2"):
        plain.run("upgrade", "--to", NEWER, "--plan").expect(4, "w2")
        plain.note(plain.run(*UPGRADE, "--limit", "!cp3", "--plan").expect(5, "version skew policy", "cp3").text)
        done = plain.run(*UPGRADE, "--probe-rate", "8", "--report", str(plain.directory / "away.html"))
        plain.note(done.text)
        found = report(plain, done, "away")
        assert f"Left behind: cp1 ({DEFAULT}), w2 ({DEFAULT})" in done.text
        rollout = "kubectl rollout status daemonset/everywhere --timeout=2s"
        assert plain.ssh("cp2", f"{rollout} >/dev/null || echo incomplete") == "incomplete"
        plain.ssh("cp2", tolerating_absent(rollout, "kubectl", ["cp1", "w2"], "--selector=app=everywhere", minimum=3))
        plain.note(plain.run("status").expect(7, f"runs Kubernetes {DEFAULT}", f"upgrade --to {NEWER}").text)
    wait_until(lambda: "w2" in plain.ready_nodes(host="cp2"), seconds=120, what="w2 is Ready with its old version")
    before = running_units(plain)
    plain.run("up").expect(5, f"upgrade --to {NEWER}", "nothing was changed")
    plain.note(plain.run("upgrade", "--no-probes").expect(0, f"Left behind: cp1 ({DEFAULT}).").timing)
    plain.note(plain.run("node", "resume", "cp1").expect().timing)
    assert running_units(plain)["cp2"] == before["cp2"]
    assert versions(plain) == {NEWER}
    assert not cordoned(plain)
    plain.kubectl("delete daemonset everywhere")
    plain.run("status").expect(0, "healthy")
    plain.require_converged()
    assert found["unnoticed"], found["problems"]
