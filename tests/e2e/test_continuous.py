"""Continuous backups of a real cluster restore any moment, through failures of hosts, etcd and the target."""

import json
import random
import shlex
import time
from datetime import UTC, datetime

import pytest

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.serving.replay import require_same_keys
from kbootstrap.backups.serving.serve import scratch_etcd
from kbootstrap.events import ignore
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.model.load import load_inventory
from tests.support.e2e.waiting import wait_until, wait_until_healthy

MOMENTS = 20
WRITER = """\
for i in $(seq 600); do
  kubectl create configmap moment-$((i % 17)) --from-literal=n=$i || kubectl delete configmap moment-$((i % 17))
  sleep 0.3
done"""


def wait_for_upload(continuous):
    revision = continuous.revision()
    wait_until(lambda: continuous.has(revision), seconds=90, what=f"revision {revision} is at the target")


def mark(continuous, name):
    continuous.testbed.kubectl(f"create configmap {name}")
    time.sleep(2)


def marks(continuous, prefix):
    return {name[-1] for name in continuous.testbed.kubectl("get configmaps --output=name").split() if prefix in name}


@pytest.mark.variant("fault")
def test_random_moments_equal_the_cluster_through_a_new_leader_a_lost_host_and_an_absent_target(continuous):
    testbed, seen = continuous.testbed, []

    def watch(seconds):
        """Note etcd's revision, with the times between which it was read."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            before = time.time()
            seen.append((before, continuous.revision(), time.time()))
            time.sleep(0.5)

    testbed.ssh("cp1", f"systemd-run --unit=writer --collect bash -c {shlex.quote(WRITER.replace('$', '$$'))}")
    watch(5)
    continuous.store.stop()
    try:
        members = json.loads(testbed.ssh("cp1", "etcdctl endpoint status --cluster --write-out=json"))
        follower = next(m["Status"] for m in members if m["Status"]["leader"] != m["Status"]["header"]["member_id"])
        endpoints = ",".join(member["Endpoint"] for member in members)
        testbed.ssh("cp1", f"ETCDCTL_ENDPOINTS={endpoints} etcdctl move-leader {follower['header']['member_id']:x}")
        watch(65)
        testbed.run("status").expect(7, "etcd's changes were last saved to offsite", "cannot be written to the target")
    finally:
        continuous.store.start()
    with testbed.without_power("cp3"):
        time.sleep(3)
        watch(20)
        wait_for_upload(continuous)
    testbed.ssh("cp1", "systemctl stop writer")

    live = EtcdClient(lambda arguments, _: testbed.ssh("cp1", shlex.join(("etcdctl", *arguments))), 60)
    cluster, chance = load_inventory(testbed.inventory), random.Random(39)
    with target_sources(cluster) as targets:
        for moment in (chance.uniform(seen[0][2] + 1, seen[-1][0]) for _ in range(MOMENTS)):
            to = datetime.fromtimestamp(moment, UTC).isoformat()
            selection = BackupSelection(continuous.identity, origin="offsite", targets=targets, to=to)
            with open_backup(cluster, selection, ignore) as backup, scratch_etcd(cluster, backup, ignore) as etcd:
                lowest = max(revision for _, revision, after in seen if after <= moment - 1)
                highest = min(revision for before, revision, _ in seen if before >= moment)
                assert lowest <= backup.revision <= highest
                require_same_keys(etcd.member.client, live, backup.revision)
    testbed.run("up").expect()  # repeats a snapshot that failed while the target was away


@pytest.mark.variant("fault")
def test_a_target_that_hangs_is_named_and_gets_all_changes_afterwards(continuous):
    testbed = continuous.testbed
    wait_for_upload(continuous)
    with continuous.store.frozen():
        mark(continuous, f"hung-{time.time_ns()}")
        revision = continuous.revision()
        time.sleep(60)
        testbed.run("status").expect(7, "etcd's changes were last saved to offsite", "the target hangs")
    wait_for_upload(continuous)
    continuous.run("backup", "rehearse", "--to", f"rev:{revision}", "--from", "offsite").expect(0, "later change")
    wait_until_healthy(testbed)


@pytest.mark.variant("fault")
def test_a_gap_is_reported_and_closed_by_a_snapshot_and_rehearsed(continuous):
    testbed = continuous.testbed
    testbed.on_all("systemctl stop etcd-backup-changes", testbed.control_planes)
    time.sleep(3)
    in_gap = datetime.now(UTC).isoformat()
    time.sleep(3)
    testbed.ssh("cp1", f"etcdctl compact {continuous.revision()}")
    testbed.run("status").expect(7, "etcd-backup-changes")
    testbed.run("up").expect()
    wait_until(lambda: continuous.listing()["recorders"]["cp1"]["waiting"] is None, seconds=60, what="a snapshot")
    wait_for_upload(continuous)
    testbed.note(testbed.run("status").expect(0, "any moment from", "etcd was compacted", "closed by a snapshot").out)
    testbed.note(testbed.run("backup", "list").expect(0, "can be restored from", "changes saved to offsite").out)
    testbed.note(
        continuous.run("restore", "--to", in_gap, "--yes").expect(9, "are missing", "the last good moment").text
    )
    mark(continuous, f"rehearsed-{time.time_ns()}")
    rehearse = ("backup", "rehearse", "--to", f"rev:{continuous.revision()}")  # the other hosts' snapshots may follow
    wait_for_upload(continuous)
    for place in ((), ("--from", "offsite"), ("--host", "w1")):
        testbed.note(continuous.run(*rehearse, *place).expect(0, "later change", "equal to the cluster").out)
    testbed.run("backup", "verify", "--all").expect(0, "changes")


@pytest.mark.variant("fault")
def test_the_cluster_goes_back_to_a_moment_and_forward_again(continuous):
    testbed, prefix = continuous.testbed, f"mark-{time.time_ns()}-"
    mark(continuous, f"{prefix}a")
    first = time.time()
    time.sleep(10)  # a relative time is counted from when the command has started
    mark(continuous, f"{prefix}b")
    second = datetime.now().astimezone()
    mark(continuous, f"{prefix}c")
    wait_for_upload(continuous)
    shown = continuous.run("restore", "--to", f"{second:%H:%M:%S}", "--dry-run")
    testbed.note(shown.expect(2, f"The cluster as of {second.isoformat(timespec='seconds')}").out[:900])

    # Repeated later, the same words would mean a moment after `b`; an unfinished restore keeps its own.
    ago = f"{time.time() - first:.0f}s ago"
    command = ("restore", "--to", ago, "--yes", "--no-verify", "--identity", str(continuous.identity))
    testbed.kill_after(command, '"phase": "in-step"')
    testbed.note(testbed.run(*command).expect(0, "Resuming").timing)
    assert marks(continuous, prefix) == {"a"}
    revision = continuous.revision()

    mark(continuous, f"{prefix}d")
    wait_for_upload(continuous)
    continuous.run("backup", "rehearse", "--from", "offsite").expect(0)
    continuous.run("restore", "--to", second.isoformat(), "--from", "offsite", "--yes", "--no-verify").expect()
    assert marks(continuous, prefix) == {"a", "b"}
    assert continuous.revision() > revision
    wait_for_upload(continuous)
    testbed.run("status").expect(0, "etcd was restored")
    testbed.require_converged()


@pytest.mark.variant("fault")
def test_continuous_backups_can_be_turned_off_and_on(continuous):
    testbed = continuous.testbed
    testbed.change({"backup": {"continuous": False}})
    try:
        testbed.run("up").expect()
        assert (
            testbed.ssh("cp2", "systemctl is-active etcd-backup-changes; pgrep etcd-backup", check=False) == "inactive"
        )
        testbed.require_converged()
        testbed.run("backup", "list").expect(0, "can be restored from")
    finally:
        testbed.change({"backup": {"continuous": True}})
        testbed.run("up").expect()
    wait_until(lambda: continuous.listing()["recorders"]["cp1"]["waiting"] is None, seconds=60, what="a snapshot")
    wait_for_upload(continuous)
