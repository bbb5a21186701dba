"""Upgrade and rollback cause no downtime, even when they are interrupted."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.endpoint.health import SCRIPT, UNIT, UPSTREAM_LIST
from kbootstrap.components.endpoint.nginx import CONFIG
from tests.support.e2e.observe import running_units, vip_holders
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, apiservers, cordoned, older, report, require_unnoticed, versions
from tests.support.e2e.versions import NEWER

__all__ = ["older"]


DAEMON_SET = """\
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: default}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      tolerations: [{operator: Exists}]
      containers: [{name: pause, image: "registry.k8s.io/pause:3.10.2"}]
"""

BUDGET = """\
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: stubborn, namespace: default}
spec: {maxUnavailable: 0, selector: {matchLabels: {app: stubborn}}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: stubborn, namespace: default}
spec:
  replicas: 1
  selector: {app: stubborn}
  template:
    metadata: {labels: {app: stubborn}}
    spec:
      nodeName: w1
      containers: [{name: pause, image: "registry.k8s.io/pause:3.10.2"}]
"""


@pytest.fixture(scope="module")
def testbed(hosts_journey: Testbed) -> Testbed:
    return hosts_journey


def test_a_minor_upgrade_causes_no_downtime(testbed: Testbed, older: str) -> None:
    refused = testbed.run("upgrade", "--to", skipping(older))
    refused.expect(3, "no minor version may be skipped")
    done = testbed.run("upgrade", "--to", NEWER, *PROBES, "--report", str(testbed.directory / "there.html"))
    found = report(testbed, done, "there")
    done.expect(0, f"runs Kubernetes {NEWER}")
    require_unnoticed(found)
    assert f"kubernetes: {NEWER}" in testbed.inventory.read_text()
    assert versions(testbed) == {NEWER}
    assert testbed.ready_nodes() == sorted(testbed.nodes)
    assert testbed.plan() == {}
    testbed.run("upgrade", "--to", NEWER).expect(0, "Nothing to change")
    older_inventory(testbed, older)
    testbed.run("up").expect(5, "kbootstrap upgrade --to")
    older_inventory(testbed, NEWER)


@pytest.mark.variant("afterward")
def test_rollback_resumes_after_being_blocked_killed_and_broken(testbed: Testbed, older: str, stubborn: None) -> None:
    """A rollback resumes after a blocking PodDisruptionBudget, a kill, and an apiserver that does not start.

    The last run does not drain, and the proxies have only one apiserver: the probes must detect the downtime.
    """
    blocked = testbed.run("upgrade", "--rollback", "--no-probes", "--no-verify")
    blocked.expect(5, "PodDisruptionBudget default/stubborn", "w1", "nothing was changed")
    assert not cordoned(testbed)
    assert versions(testbed) == {NEWER}
    testbed.kubectl("delete poddisruptionbudget stubborn")

    before = running_units(testbed)
    killed_on_worker_two(testbed)
    testbed.run("status").expect(7, "upgrade --rollback", "`kbootstrap resume` continues it")
    after = running_units(testbed)
    assert before["cp1"] == after["cp1"]

    broken = {"kube_apiserver": {"extra_args": {"goaway-chance": "1"}}}  # parses, so it fails only at the start
    older_inventory(testbed, NEWER, broken)
    probe = Probe(str(testbed.spec.vip), 6443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))
    with probing(probe):
        stopped = testbed.run("upgrade", "--rollback", "--no-probes", "--no-verify")
    stopped.expect(1, "cp1", "kube-apiserver", "goaway-chance")
    assert not probe.failures(), probe.summary(0)
    assert apiservers(testbed, "cp2", "cp3") == {NEWER}

    older_inventory(testbed, NEWER)
    with one_apiserver(testbed, "cp2"):
        last = testbed.run(
            "upgrade",
            "--rollback",
            "--no-drain",
            *PROBES,
            "--no-verify",
            "--report",
            str(testbed.directory / "back.html"),
        )
    found = report(testbed, last, "back")
    last.expect(7, f"runs Kubernetes {older}")
    failed = {probe["name"]: probe["failures"] for probe in found["probes"] if probe["failures"]}
    assert {"api-new", "write-new"} <= set(failed), found["probes"]
    assert all(failure["reason"] for failures in failed.values() for failure in failures)
    assert all(ledger["good"] for ledger in found["ledgers"])
    assert versions(testbed) == {older}
    assert not cordoned(testbed)
    testbed.require_converged()


@pytest.mark.variant("afterward")
def test_rolling_reboot_causes_no_downtime(testbed: Testbed) -> None:
    """Includes the host that holds the VIP."""
    [holder] = vip_holders(testbed)
    booted = testbed.on_all("cat /proc/sys/kernel/random/boot_id", [holder, "w2"])
    probe = Probe(str(testbed.spec.vip), 6443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))
    with probing(probe):
        testbed.run("reboot", "--limit", holder, "--limit", "w2").expect()
    testbed.note(probe.summary(0).splitlines()[0])
    assert not probe.failures(), probe.summary(0)
    now = testbed.on_all("cat /proc/sys/kernel/random/boot_id", [holder, "w2"])
    assert not {host for host in now if now[host] == booted[host]}
    assert not cordoned(testbed)
    testbed.require_converged()


@pytest.mark.variant("afterward")
def test_daemonsets_survive_repeated_reboots(testbed: Testbed) -> None:
    """Each shutdown fails their pods, and doubles their controller's backoff."""
    testbed.ssh("cp1", "kubectl apply -f -", stdin=DAEMON_SET)
    testbed.ssh("cp1", "kubectl rollout status daemonset/agent --timeout=50s")
    for _ in range(3):
        testbed.note(testbed.run("reboot", "--limit", "w2").expect().timing)
        testbed.kubectl("wait --for=condition=Ready pod -l app=agent --timeout=0")
    testbed.kubectl("delete daemonset agent")


@pytest.fixture
def stubborn(testbed: Testbed) -> Iterator[None]:
    """A pod on w1 whose PodDisruptionBudget allows no eviction."""
    testbed.ssh("cp1", "kubectl apply -f -", stdin=BUDGET)
    testbed.kubectl("wait --for=condition=Ready pod -l app=stubborn --timeout=60s")
    older_inventory(testbed, NEWER)
    yield
    testbed.kubectl("delete --ignore-not-found replicationcontroller,poddisruptionbudget stubborn")
    testbed.write({})


def older_inventory(testbed: Testbed, version: str, more: dict[str, Any] | None = None) -> None:
    """Write the inventory with this version and a short drain timeout."""
    testbed.write({"cluster": {"kubernetes": version}, "upgrades": {"drain_seconds": 15}, **(more or {})})


def killed_on_worker_two(testbed: Testbed) -> None:
    """Run `upgrade --rollback` and kill it once w1 is done and w2 is in progress."""
    with testbed.start("upgrade", "--rollback", "--no-probes", "--no-verify", "--json") as process:
        assert process.stdout
        for line in process.stdout:
            event = json.loads(line)
            if event["event"] == "PhaseStarted" and (event["phase"], event["host"]) == ("workers", "w2"):
                break
        time.sleep(2)
        process.kill()


@contextmanager
def one_apiserver(testbed: Testbed, host: str) -> Iterator[None]:
    """Send all connections to this host's apiserver, regardless of its health; `status` does not detect this."""
    signal = f"systemctl kill --signal={{}} {UNIT}".format
    alone = f"sed -i '/{testbed.spec.hosts[host].address}:/!d' {UPSTREAM_LIST} && nginx -c {CONFIG} -s reload"
    testbed.on_all(f"{signal('STOP')} && {alone}", testbed.control_planes)
    try:
        yield
    finally:
        testbed.on_all(f"{signal('CONT')} && {SCRIPT} reload", testbed.control_planes)


def skipping(version: str) -> str:
    """Return a version that is two minor versions newer."""
    minor = int(version.split(".")[1]) + 2
    known = load_catalogue().releases
    return str(known[f"1.{minor}"].newest) if f"1.{minor}" in known else f"1.{minor}.0"
