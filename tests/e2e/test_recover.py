"""`recover`: a cluster that has lost etcd's quorum serves again with a survivor's data, and gets its members back."""

import json
import secrets

import pytest

from kbootstrap.workflows.converge.member_hints import SET_DATA_ASIDE
from tests.e2e.bed import Bed
from tests.e2e.conftest import wait_until
from tests.e2e.drilling import require_passed
from tests.e2e.journey import IDENTITY

PENDING, UNREACHABLE, REFUSED, UNHEALTHY = 2, 4, 5, 7
LOST = ("cp1", "cp2")
"""They come first in the inventory, so that they are asked first when they return."""
WITHOUT = ("--without", "cp1", "--without", "cp2")


def write(bed: Bed, host: str) -> str:
    """Create an object that no backup has yet, and return its name for kubectl."""
    name = f"configmap/recover-{secrets.token_hex(4)}"
    bed.kubectl(f"create {name.replace('/', ' ')}", host=host)
    return name


def cluster_id(bed: Bed, host: str) -> int:
    return json.loads(bed.ssh(host, "etcdctl endpoint status --write-out=json"))[0]["Status"]["header"]["cluster_id"]


def wait_for_no_quorum(bed: Bed, host: str) -> None:
    status = "etcdctl endpoint status --write-out=json"
    wait_until(lambda: "no leader" in bed.ssh(host, status, check=False), seconds=30, what="etcd has no leader")


def require_three_members(bed: Bed, written: str) -> None:
    assert len({cluster_id(bed, host) for host in bed.control_planes}) == 1
    assert len(bed.ssh("cp1", "etcdctl endpoint health --cluster").splitlines()) == 3
    bed.kubectl(f"delete {written}", host="cp1")
    wait_until(lambda: bed.run("status").code == 0, seconds=60, what="`status` finds no problem")
    bed.require_converged()


@pytest.fixture(scope="module")
def bed(repairs_journey: Bed) -> Bed:
    return repairs_journey


@pytest.mark.variant("loss")
def test_the_drill_loses_no_acknowledged_write(bed: Bed) -> None:
    require_passed(bed, "quorum-loss-recover")


@pytest.mark.variant("loss")
def test_two_hosts_are_lost_and_return_with_their_old_disks(bed: Bed) -> None:
    bed.run("recover", "--yes").expect(REFUSED, "etcd has a quorum")
    former, written = cluster_id(bed, "cp3"), write(bed, "cp3")
    recover = ("recover", "--yes", "--no-verify", *WITHOUT)
    with bed.without_power("cp1"):
        bed.ssh("cp2", "systemctl stop etcd")
        wait_for_no_quorum(bed, "cp3")
        reachable = bed.run(*recover)
        bed.ssh("cp2", "systemctl stop ssh.socket; systemctl stop ssh.service", check=False)
        running = bed.run(*recover)
        with bed.without_power("cp2"):
            lost = bed.run("status", "--json")
            bed.kill_after(recover, '"phase": "etcd"')
            recovered = bed.run(*recover).expect()
            bed.note(recovered.timing)
            nodes = bed.ready_nodes(host="cp3")
    health = "etcdctl endpoint health || true"
    wait_until(lambda: bed.ssh("cp1", health) != "", seconds=90, what="the former cluster has a quorum")
    refused, split = bed.run("up"), bed.run("status", "--json")
    bed.on_all(SET_DATA_ASIDE, LOST)
    bed.run("up").expect()
    require_three_members(bed, written)
    assert (cluster_id(bed, "cp1") != former, nodes) == (True, ["cp3", "w1", "w2"])
    reachable.expect(REFUSED, "cp2: this machine can log in")
    running.expect(REFUSED, "may still be running", ":6443 accepts connections from")
    assert "`kbootstrap recover --without cp1 --without cp2`" in lost.out
    recovered.expect(0, "Resuming the recovery", "recovered from cp3", "etcd has 1 member. To get back to 3")
    refused.expect(REFUSED, "the hosts run more than one etcd cluster")
    assert split.out.count(f"on the host: `{SET_DATA_ASIDE}`; then `kbootstrap up`") == len(LOST)


@pytest.mark.variant("loss")
def test_the_advice_leads_back_to_three_members(bed: Bed) -> None:
    """cp1 is lost. cp2 is reachable but its database is damaged, and cp3's etcd does not start."""
    written = write(bed, "cp3")
    bed.lab.power_off("cp1")
    try:
        stop = "systemctl kill --signal=KILL etcd; systemctl stop etcd"
        bed.ssh("cp2", f"{stop}; dd if=/dev/urandom of=/var/lib/etcd/member/snap/db bs=1M count=1 conv=notrunc")
        bed.ssh("cp3", f"{stop}; rm /opt/kbootstrap/etcd/current/etcd")
        unnamed = bed.run("recover", "--yes")
        restore = bed.run("restore", "--identity", IDENTITY, "--without", "cp1", "--dry-run")
        dry_run = bed.run("recover", "--without", "cp1", "--dry-run")
        recovered = bed.run("recover", "--without", "cp1", "--yes", "--no-verify").expect()
        bed.note(recovered.text)
    finally:
        bed.lab.reinstall("cp1")
        bed.lab.wait_ssh(["cp1"])
    bed.run("up").expect()
    require_three_members(bed, written)
    unnamed.expect(UNREACHABLE, "`kbootstrap recover --without cp1`")
    restore.expect(PENDING, "`kbootstrap recover` uses that")
    dry_run.expect(PENDING, "cp3: Raft index", "nothing was changed")
    recovered.expect(0, "cp2: its data is unusable", "recovered from cp3", "fresh operating system on cp1")


def test_a_killed_restore_is_named_and_never_stands_in_for_a_new_one(bed: Bed) -> None:
    def restore_of_a_new_backup() -> tuple[str, ...]:
        [backup] = json.loads(bed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
        return ("restore", backup, "--identity", IDENTITY, "--yes", "--no-verify")

    bed.kill_after(restore_of_a_new_backup(), '"phase": "controllers"')
    bed.run("status").expect(UNHEALTHY, "`restore ", "`kbootstrap resume`")
    bed.run("up").expect(REFUSED, "`kbootstrap resume`")
    bed.run("resume", "--yes").expect()
    written, restore = write(bed, "cp1"), restore_of_a_new_backup()
    bed.kubectl(f"delete {written}")
    bed.run(*restore).expect(0, "restored in")
    require_three_members(bed, written)
