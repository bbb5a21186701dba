"""The loss of all hosts under 50 writes a second: as a drill, and with hosts that are really destroyed."""

import json
import time
from dataclasses import replace

import pytest

from kbootstrap.drills.faults.total_loss import TOTAL_LOSS
from kbootstrap.drills.model.drill import Evidence
from kbootstrap.drills.model.lost_writes import RATE_SECONDS
from kbootstrap.drills.results.result import EventKind, TimelineEvent
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.lab.lab import Lab
from kbootstrap.model.load import load_inventory
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.drilling import FAILED, MARK, drilled
from tests.support.e2e.waiting import wait_until
from tests.support.e2e.writer import RATE, Writer

PHASES = (14, 2, 8, 11, 5)
"""Seconds between an upload of cp1, which uploads every 15 s, and the power cut."""


def wait_until_saved(continuous: Continuous) -> None:
    """Wait until the object store can restore the cluster's current revision."""
    revision = continuous.revision()
    wait_until(lambda: continuous.has(revision), seconds=180, what=f"the object store has revision {revision}")


def wait_for_upload(continuous: Continuous) -> None:
    def uploaded() -> set[object]:
        return set(continuous.directory.glob("changes/*/*-cp1_*.gz.age"))

    before = uploaded()
    wait_until(lambda: bool(uploaded() - before), seconds=60, what="cp1 uploads its changes")


@pytest.mark.variant("loss")
def test_the_drill_passes(continuous: Continuous) -> None:
    testbed = continuous.testbed
    wait_until_saved(continuous)
    outcome, [result] = drilled(testbed, TOTAL_LOSS.name, options=("--identity", str(continuous.identity)))
    assert (result["verdict"], result["problems"]) == ("passed", []), outcome.text[-4000:]
    [lost] = result["measured"]
    testbed.note(lost["detail"])
    assert lost["seconds"] > 0
    assert all(output == "" for output in testbed.on_all(MARK).values())


@pytest.mark.variant("loss")
def test_the_drill_fails_and_loses_nothing_if_the_target_goes_away(continuous: Continuous) -> None:
    testbed = continuous.testbed
    wait_until_saved(continuous)
    try:
        with testbed.start(
            "drill", "run", TOTAL_LOSS.name, "--identity", str(continuous.identity), "--json"
        ) as process:
            assert process.stdout
            for line in process.stdout:
                if "armed: " in line:
                    continuous.store.stop()
    finally:
        continuous.store.stop()
        continuous.store.start()
    [result] = json.loads(line)["results"]
    testbed.note("\n".join(result["problems"]))
    assert (process.returncode, result["verdict"], result["excused"]) == (FAILED, "failed", 0), result["problems"]
    assert "no backup was restored" in result["problems"][0]
    assert not [problem for problem in result["problems"] if "acknowledged writes" in problem]
    assert result["recovery"] is not None, result["problems"]
    wait_until_saved(continuous)


@pytest.mark.variant("loss")
@pytest.mark.parametrize("phase", PHASES)
def test_all_hosts_are_destroyed(continuous: Continuous, phase: int) -> None:
    testbed = continuous.testbed
    cluster = load_inventory(testbed.inventory)
    with connect_hosts(cluster, cluster.control_planes[:1]) as connections:
        writer = Writer.create(cluster, connections)
    with writer.writing():
        time.sleep(max(3.0, RATE_SECONDS - phase))
        wait_until(lambda: continuous.has(0), seconds=180, what="the object store has a snapshot of this cluster")
        wait_for_upload(continuous)
        time.sleep(phase)
        fault = TimelineEvent(time.monotonic(), EventKind.FAULT, "power cut")
        for host in testbed.spec.hosts:
            testbed.lab.power_off(host)
    testbed.lab.down()
    Lab.up(testbed.spec)
    recovery = TimelineEvent(time.monotonic(), EventKind.RECOVER, "new hosts")
    restored = continuous.run("restore", "--from", "offsite", "--yes", "--no-verify").expect()

    [rule] = TOTAL_LOSS.budget(cluster)
    seen = replace(writer.recording.observation(), ledgers=(writer.read_back(),))
    lost = rule.measure(rule.limit, Evidence((fault, recovery), seen, durable_until=fault.at - rule.limit.seconds))
    testbed.note(f"lost {lost.seconds} s: {lost.detail}; restored in {restored.seconds:.0f} s")
    with connect_hosts(cluster, cluster.etcd_members[:1]) as connections:
        writer.delete(*connections.values())
    assert lost.within, lost
    assert seen.ledgers[0].acknowledged > 0.9 * RATE * (fault.at - seen.began)


def test_the_restored_cluster_records_changes_again(continuous: Continuous) -> None:
    continuous.testbed.kubectl(f"create configmap after-{time.time_ns()}")
    wait_until_saved(continuous)
    rehearsal = continuous.run("backup", "rehearse", "--from", "offsite").expect()
    continuous.testbed.note(rehearsal.out)
    continuous.testbed.run("status").expect()
