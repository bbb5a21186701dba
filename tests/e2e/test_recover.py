"""`recover`: a cluster that has lost etcd's quorum serves again with a survivor's data, and gets its members back."""

import json

import pytest

from kbootstrap.components.etcd.unknown_hosts import SET_DATA_ASIDE
from tests.support.e2e.drilling import require_passed
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.members import cluster_id, wait_for_no_quorum, write
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

PENDING, UNREACHABLE, REFUSED, UNHEALTHY = 2, 4, 5, 7
LOST = ("cp1", "cp2")
"""They come first in the inventory, so that they are asked first when they return."""
WITHOUT = ("--without", "cp1", "--without", "cp2")


def require_three_members(testbed: Testbed, written: str) -> None:
    assert len({cluster_id(testbed, host) for host in testbed.control_planes}) == 1
    assert len(testbed.ssh("cp1", "etcdctl endpoint health --cluster").splitlines()) == 3
    testbed.kubectl(f"delete {written}", host="cp1")
    wait_until_healthy(testbed, seconds=60)
    testbed.require_converged()


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


@pytest.mark.variant("loss")
def test_the_drill_loses_no_acknowledged_write(testbed: Testbed) -> None:
    require_passed(testbed, "quorum-loss-recover")


@pytest.mark.variant("loss")
def test_two_hosts_are_lost_and_return_with_their_old_disks(testbed: Testbed) -> None:
    testbed.run("recover", "--yes").expect(REFUSED, "etcd has a quorum")
    former, written = cluster_id(testbed, "cp3"), write(testbed, "cp3")
    recover = ("recover", "--yes", "--no-verify", *WITHOUT)
    with testbed.without_power("cp1"):
        testbed.ssh("cp2", "systemctl stop etcd")
        wait_for_no_quorum(testbed, "cp3")
        reachable = testbed.run(*recover)
        testbed.ssh("cp2", "systemctl stop ssh.socket; systemctl stop ssh.service", check=False)
        running = testbed.run(*recover)
        with testbed.without_power("cp2"):
            lost = testbed.run("status", "--json")
            testbed.kill_after(recover, '"phase": "etcd"')
            recovered = testbed.run(*recover).expect()
            testbed.note(recovered.timing)
            nodes = testbed.ready_nodes(host="cp3")
    health = "etcdctl endpoint health || true"
    wait_until(lambda: testbed.ssh("cp1", health) != "", seconds=90, what="the former cluster has a quorum")
    refused, split = testbed.run("up"), testbed.run("status", "--json")
    testbed.on_all(SET_DATA_ASIDE, LOST)
    testbed.run("up").expect()
    require_three_members(testbed, written)
    assert (cluster_id(testbed, "cp1") != former, nodes) == (True, ["cp3", "w1", "w2"])
    reachable.expect(REFUSED, "cp2: this machine can log in")
    running.expect(REFUSED, "may still be running", ":6443 accepts connections from")
    assert "`kbootstrap recover --without cp1 --without cp2`" in lost.out
    recovered.expect(0, "Resuming the recovery", "recovered from cp3", "etcd has 1 member. To get back to 3")
    refused.expect(REFUSED, "the hosts run more than one etcd cluster")
    assert split.out.count(f"on the host: `{SET_DATA_ASIDE}`; then `kbootstrap up`") == len(LOST)


@pytest.mark.variant("loss")
def test_the_advice_leads_back_to_three_members(testbed: Testbed) -> None:
    """cp1 is lost. cp2 is reachable but its database is damaged, and cp3's etcd does not start."""
    written = write(testbed, "cp3")
    testbed.lab.power_off("cp1")
    try:
        stop = "systemctl kill --signal=KILL etcd; systemctl stop etcd"
        testbed.ssh("cp2", f"{stop}; dd if=/dev/urandom of=/var/lib/etcd/member/snap/db bs=1M count=1 conv=notrunc")
        testbed.ssh("cp3", f"{stop}; rm /opt/kbootstrap/etcd/current/etcd")
        unnamed = testbed.run("recover", "--yes")
        restore = testbed.run("restore", "--identity", IDENTITY, "--without", "cp1", "--dry-run")
        dry_run = testbed.run("recover", "--without", "cp1", "--dry-run")
        recovered = testbed.run("recover", "--without", "cp1", "--yes", "--no-verify").expect()
        testbed.note(recovered.text)
    finally:
        testbed.lab.reinstall("cp1")
        testbed.lab.wait_ssh(["cp1"])
    testbed.run("up").expect()
    require_three_members(testbed, written)
    unnamed.expect(UNREACHABLE, "`kbootstrap recover --without cp1`")
    restore.expect(PENDING, "`kbootstrap recover` uses that")
    dry_run.expect(PENDING, "cp3: Raft index", "nothing was changed")
    recovered.expect(0, "cp2: its data is unusable", "recovered from cp3", "fresh operating system on cp1")


def test_a_killed_restore_is_named_and_never_stands_in_for_a_new_one(testbed: Testbed) -> None:
    def restore_of_a_new_backup() -> tuple[str, ...]:
        [backup] = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
        return ("restore", backup, "--identity", IDENTITY, "--yes", "--no-verify")

    testbed.kill_after(restore_of_a_new_backup(), '"phase": "controllers"')
    testbed.run("status").expect(UNHEALTHY, "`restore ", "`kbootstrap resume`")
    testbed.run("up").expect(REFUSED, "`kbootstrap resume`")
    testbed.run("resume", "--yes").expect()
    written, restore = write(testbed, "cp1"), restore_of_a_new_backup()
    testbed.kubectl(f"delete {written}")
    testbed.run(*restore).expect(0, "restored in")
    require_three_members(testbed, written)
