"""Drills on real hosts: each passes, each can fail with a reason, and none leaves anything behind."""

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from kbootstrap.components.monitoring.watchdog import WATCHED
from kbootstrap.errors import CheckFailed
from tests.support.e2e.damage import problems
from tests.support.e2e.drilling import DRIFT, HEALED_SECONDS, INTERRUPTED, MARK, REFUSED, drilled, require_passed
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Testbed:
    return drills_journey


def test_a_drill_passes_and_a_degraded_cluster_is_refused(testbed: Testbed) -> None:
    _, [result] = drilled(testbed, "apiserver-kill")
    assert result["verdict"] != "refused", result["problems"]
    assert not [problem for problem in result["problems"] if re.search("writes are not in|read back", problem)]
    assert [moment["kind"] for moment in result["moments"]][:3] == ["steady", "armed", "fault"]
    sent = {probe["name"]: probe["requests"] for probe in result["probes"]}
    assert all(sent[name] > 0 for name in ("etcd-write", "api-new.w1", "write-kept.w1", "application.w1"))
    testbed.ssh("cp3", "systemctl stop etcd")
    try:
        outcome, [refused] = drilled(testbed, "apiserver-kill")
        assert (outcome.code, refused["verdict"], refused["problems"][0]) == (
            REFUSED,
            "refused",
            "the cluster is degraded",
        )
        assert any("etcd" in problem for problem in refused["problems"])
        assert [moment for moment in refused["moments"] if moment["kind"] == "fault"] == []
    finally:
        testbed.ssh("cp3", "systemctl start etcd")
        wait_until_healthy(testbed, seconds=90)


@pytest.mark.variant("drill", draw=2)
@pytest.mark.parametrize(
    "name",
    [
        "apiserver-stop",
        "apiserver-kill",
        "vip-handover",
        "keepalived-stop",
        "nginx-stop",
        "etcd-leader-kill",
        "controller-manager-kill",
        "scheduler-kill",
        *(f"{daemon}-hang" for daemon in WATCHED),
        "network-loss",
        "partition",
        "partition-inbound",
        "partition-outbound",
        "control-plane-partition",
        "vip-holder-power-off",
        "control-plane-power-off",
        "worker-power-off",
        "etcd-member-wipe",
        "cold-restart",
    ],
)
def test_it_passes(testbed: Testbed, name: str) -> None:
    require_passed(testbed, name)
    assert [problem for problem in problems(testbed) if problem["what"].startswith(DRIFT)] == []


@pytest.mark.variant("drill", draw=2)
def test_a_quorum_is_lost_and_restored(testbed: Testbed) -> None:
    require_passed(testbed, "quorum-loss-restore", options=("--identity", IDENTITY))


@pytest.mark.variant("drill", draw=2)
@pytest.mark.optional
def test_a_fault_that_the_kernel_does_not_support_is_refused(testbed: Testbed) -> None:
    outcome, [result] = drilled(testbed, "network-delay")
    if result["verdict"] == "passed":
        pytest.skip("this kernel can")
    assert (outcome.code, result["verdict"]) == (REFUSED, "refused")
    assert "cannot delay packets" in result["problems"][0]


@pytest.mark.variant("drill", draw=2)
def test_a_full_disk(testbed: Testbed) -> None:
    require_passed(testbed, "disk-full")


def test_a_production_cluster_must_be_named(testbed: Testbed) -> None:
    testbed.write({"drills": {"production": True}})
    try:
        testbed.run("drill", "run", "keepalived-stop").expect(REFUSED, "is treated as a production cluster")
        wrong = testbed.run("drill", "run", "keepalived-stop", "--yes-break-production", "other")
        wrong.expect(REFUSED, "this cluster is named")
    finally:
        testbed.write({})


@pytest.mark.variant("interruption")
def test_the_host_reverts_the_fault_of_a_killed_drill_and_status_reports_it(testbed: Testbed) -> None:
    with fault_injected(testbed, "keepalived-stop") as process:
        process.kill()
    [victim] = [host for host, output in testbed.on_all(MARK).items() if output]
    assert testbed.ssh(victim, "systemctl is-active kube-endpoint-keepalived || true") in ("inactive", "deactivating")
    testbed.run("status").expect(CheckFailed.exit_code, "keepalived-stop")
    took = wait_until(
        lambda: testbed.ssh(victim, "systemctl is-active kube-endpoint-keepalived || true") == "active",
        seconds=HEALED_SECONDS,
        what=f"{victim} recovers",
    )
    testbed.note(f"recovered after {took:.0f} s")
    testbed.run("status").expect(CheckFailed.exit_code, "cut short")
    _, [result] = drilled(testbed, "keepalived-stop")
    assert result["verdict"] == "passed"
    assert "was interrupted; the host undid the fault at" in result["remarks"][0]


@pytest.mark.variant("interruption")
def test_power_is_restored_after_a_drill_is_killed(testbed: Testbed) -> None:
    with fault_injected(testbed, "vip-holder-power-off") as process:
        wait_until(lambda: bool(off(testbed)), seconds=30, what="a host is off")
        process.kill()
    wait_until(lambda: not off(testbed), seconds=60, what="it is on again")
    testbed.lab.wait_ssh()
    wait_until(lambda: testbed.ready_nodes() == sorted(testbed.nodes), seconds=120, what="all nodes are Ready")
    testbed.run("status").expect(CheckFailed.exit_code, "drill run vip-holder-power-off", "cut short")
    require_passed(testbed, "keepalived-stop")


@pytest.mark.variant("interruption")
def test_an_interrupted_drill_reverts_its_fault(testbed: Testbed) -> None:
    with fault_injected(testbed, "nginx-stop") as process:
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=300)
    assert process.returncode == INTERRUPTED, err
    [result] = json.loads(out.strip().splitlines()[-1])["results"]
    assert result["verdict"] == "cut short"
    assert all(output == "" for output in testbed.on_all(MARK).values())
    assert len(vip_holders(testbed)) == 1


@contextmanager
def fault_injected(testbed: Testbed, name: str) -> Iterator[Any]:
    """Start a drill and yield its process once the fault is injected."""
    with testbed.start("drill", "run", name, "--json") as process:
        assert process.stdout
        for line in process.stdout:
            if " fault: " in line:
                break
        time.sleep(1)
        yield process


def off(testbed: Testbed) -> list[str]:
    return [host.name for host in testbed.lab.status() if not host.on]
