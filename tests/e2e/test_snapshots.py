"""A cluster whose inventory says nothing of backups: its scheduled snapshots, their list, and their restore."""

import json
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.etcd.snapshot import DIRECTORY
from kbootstrap.components.etcd.snapshot_schedule import SERVICE, TIMER
from tests.support.e2e.backups import CHECK_FAILED
from tests.support.e2e.journey import KEY
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.topology import SINGLE

HOST = "cp1"
COST = "ExecMainStartTimestampMonotonic,ExecMainExitTimestampMonotonic"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(SINGLE.lab(f"{PREFIX}snap", IPv4Network("198.18.131.0/24")), {**SINGLE.settings})
    made.run("up").expect(0, "is ready", "take only snapshots")
    return made


def take_snapshot(testbed: Testbed) -> None:
    testbed.ssh(HOST, f"sleep 1; systemctl start {SERVICE}", timeout=300)


def test_the_unit_keeps_two_snapshots_for_root(testbed: Testbed) -> None:
    testbed.run("status").expect(0, "healthy")
    testbed.run("backup", "list").expect(CHECK_FAILED, "There is no snapshot")
    assert ":00:00 UTC" in testbed.ssh(HOST, f"TZ=UTC systemctl list-timers --no-legend {TIMER}")
    for _ in range(3):
        take_snapshot(testbed)
    assert len(json.loads(testbed.run("backup", "list", "--json").expect().out)["snapshots"]) == 2
    assert set(testbed.ssh(HOST, f"stat -c %a:%U {DIRECTORY} {DIRECTORY}/*").split()) == {"700:root", "600:root"}
    testbed.note(testbed.run("backup", "list").expect().out)
    testbed.note(testbed.ssh(HOST, f"du -sk {DIRECTORY}; systemctl show --property={COST} {SERVICE}"))


def test_a_failed_snapshot_is_a_weak_point(testbed: Testbed) -> None:
    testbed.ssh(HOST, f"mount --bind -o ro {DIRECTORY} {DIRECTORY}")
    try:
        testbed.ssh(HOST, f"! systemctl start {SERVICE}", timeout=300)
    finally:
        testbed.ssh(HOST, f"umount {DIRECTORY}")
    testbed.run("status").expect(0, "snapshot-failed")
    take_snapshot(testbed)
    assert "snapshot-failed" not in testbed.run("status").expect().text


def test_restore_needs_no_argument(testbed: Testbed) -> None:
    testbed.kubectl("create secret generic kept --from-literal=a=b")
    take_snapshot(testbed)
    testbed.kubectl("delete secret kept")
    testbed.run("restore", "--yes", "--no-verify").expect(0, "scheduled-", "restored in")
    assert testbed.kubectl("get secret kept --output=jsonpath='{.data.a}'") == "Yg=="
    assert testbed.ssh(HOST, f"systemctl is-active {TIMER}") == "active"
    testbed.require_converged()


def test_off_removes_the_timer_and_keeps_the_snapshots(testbed: Testbed) -> None:
    testbed.run("backup", "schedule", "off").expect(0, "No snapshots are scheduled")
    assert testbed.ssh(HOST, f"systemctl list-timers --all --no-legend {TIMER}") == ""
    testbed.run("backup", "list").expect()
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()


def test_recipients_alone_mean_a_first_backup_and_a_daily_timer(testbed: Testbed) -> None:
    testbed.write({"backup": {"recipients": [str(KEY.to_public())]}})
    testbed.run("up").expect(0, "created backup", "is ready")
    assert "00:00:00" in testbed.ssh(HOST, "systemctl list-timers --no-legend etcd-backup.timer")
    testbed.run("status").expect(0, "healthy")
