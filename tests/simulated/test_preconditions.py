"""Every operation gets the checks for what it does to the simulated hosts, whatever its changes declare."""

from dataclasses import replace
from functools import cache

import pytest

from kbootstrap.operations.runner import preconditions
from tests.support.simulated.clusters import NEW, inventory, running
from tests.support.simulated.matrix import cells
from tests.support.simulated.matrix.operator import unattended
from tests.support.simulated.world import etcd
from tests.support.simulated.world.host import BOOT_ID

SOUND = {"same_cluster", "known_members", "no_corruption"}
QUORUM = {"quorum_without_unknown", "quorum_without_away", "quorum_of_healthy"}
REQUIRED = {
    "stops a member": SOUND | QUORUM,
    "reconfigures a member": {"within_quota"},
    "removes a member": SOUND | {"quorum_after_removal"},
    "drains a node": {"drains_possible", "writes_admitted"},
    "reboots a host": {"daemons_startable"},
}
EXEMPT = {
    **dict.fromkeys(("restore", "undo", "recover", "reset"), SOUND | QUORUM | {"within_quota", "quorum_after_removal"}),
    **{name: {"writes_admitted"} for name in ("drain", "remove")},
    "replace": SOUND | QUORUM | {"within_quota", "writes_admitted"},  # its member is stopped only after it was removed
    "fence etcd": SOUND,
    **{
        name: {"quorum_of_healthy"}
        for name in ("change etcd", "upgrade", "rollback", "reboot", "patch", "rotate", "renew")
    },
}


def _with_new_quota():
    sim = running()
    sim.inventory += "etcd: {quota_bytes: 4000000000}\n"
    return sim


OPERATIONS = {
    **cells.OPERATIONS,
    "change etcd": ("up", _with_new_quota),
    "fence etcd": ("node fence cp2", cells.OPERATIONS["fence"][1]),
}


def run_recording(name, sim, *options, **how):
    """Run an operation, and return the names of the checks that it has got."""
    checked = set()

    def recording(check):
        return lambda prospect: (checked.add(check.__name__), check(prospect))

    with pytest.MonkeyPatch.context() as patch:
        rows = [replace(row, check=recording(row.check)) for row in preconditions.PRECONDITIONS]
        patch.setattr(preconditions, "PRECONDITIONS", rows)
        outcome = sim.run(" ".join((unattended(OPERATIONS[name][0]), *options)), **how)
    assert outcome.code in (0, 2), outcome
    return checked


def before(name):
    return OPERATIONS[name][1]().copy()


def cordoned(sim):
    return {name for name, node in sim.nodes().items() if node["spec"].get("unschedulable")} if sim.api else set()


@cache
def observe(name):
    """Return what an operation has done to the hosts, and the checks that it has got."""
    sim, deeds = before(name), set()
    members, cordons = set(sim.members()), cordoned(sim)
    boots = {name: host.disk.text(BOOT_ID) for name, host in sim.world.hosts.items() if host.is_on}
    daemons = {host.name: process for host, process in sim.world.processes("etcd") if host.name in members}

    def after_phase(_point):
        now = sim.as_if_killed()
        running_now = {host.name: process for host, process in now.world.processes("etcd")}
        for host, process in daemons.items():
            current = running_now.get(host)
            if current is None or current.started != process.started:
                deeds.add("stops a member")
            if current and current.flags.get("quota-backend-bytes") != process.flags.get("quota-backend-bytes"):
                deeds.add("reconfigures a member")
        if (voters := set(now.members())) and members - voters:
            deeds.add("removes a member")
        if cordoned(now) - cordons:
            deeds.add("drains a node")
        if any(now[host].disk.text(BOOT_ID) != boot for host, boot in boots.items() if now[host].is_on):
            deeds.add("reboots a host")

    return deeds, run_recording(name, sim, after_phase=after_phase, inside=True)


def missing_checks(name, checked):
    return {check for deed in observe(name)[0] for check in REQUIRED[deed]} - EXEMPT.get(name, set()) - checked


@pytest.mark.long
@pytest.mark.parametrize("name", OPERATIONS)
def test_an_operation_gets_the_checks_for_what_it_does(name):
    assert missing_checks(name, observe(name)[1]) == set()


@pytest.mark.long
@pytest.mark.parametrize("row", preconditions.PRECONDITIONS, ids=lambda row: row.check.__name__)
def test_that_fails_without_a_row(row, monkeypatch):
    check = row.check.__name__
    name = next(
        name for name in ("change etcd", "replace", "fence etcd", "reboot") if check in missing_checks(name, set())
    )
    monkeypatch.setattr(
        preconditions, "PRECONDITIONS", [other for other in preconditions.PRECONDITIONS if other != row]
    )
    assert missing_checks(name, run_recording(name, before(name), "--dry-run")) == {row.check.__name__}


@pytest.fixture
def split(sim):
    """A cluster whose host cp3 runs an etcd cluster of its own."""
    host = sim["cp3"]
    host.sh("systemctl stop etcd; rm -rf /var/lib/etcd/member")
    etcd.bootstrap(host, "/var/lib/etcd", {"name": "cp3", "initial-cluster": f"cp3=https://{host.address}:2380"})
    host.sh("systemctl start etcd")
    sim.world.settle()
    return sim


@pytest.mark.parametrize("command", [f"upgrade --to {NEW}", "reboot", "etcd defrag"])
def test_no_member_is_stopped_while_there_are_two_clusters(split, command):
    refusal = split.run(f"{command} --json").json["error"]
    assert refusal["message"] == "the hosts run more than one etcd cluster; nothing was changed"


def test_a_second_cluster_does_not_block_a_restore(split):
    split.ok(unattended("restore"))
    assert split.members() == ["cp1", "cp2", "cp3"]


def test_a_host_of_the_former_cluster_blocks_a_reboot_but_not_its_replacement(sim):
    sim.lose("cp3")
    sim.ok(unattended("restore --without cp3"))
    sim["cp3"].boot()
    assert "more than one etcd cluster" in sim.run("reboot").text
    sim.ok(unattended("node replace cp3 --force"))
    assert sim.members() == ["cp1", "cp2", "cp3"]


def test_a_recovery_is_not_blocked_by_a_second_cluster_without_a_quorum(split):
    for host in ("cp2", "cp3"):
        split[host].sh("systemctl stop etcd")
    split.ok(unattended("recover --from cp1"))
    assert split.members() == ["cp1", "cp2", "cp3"]


def test_members_outside_the_inventory_block_a_reboot_but_not_a_restore(sim):
    sim.inventory = inventory(("cp1", "w1", "w2"))
    assert "the inventory has only 1: it lacks cp2 cp3" in sim.run("reboot").text
    assert sim.run(unattended("restore --dry-run")).code == 2


def test_a_drained_member_blocks_a_reboot_but_not_a_restore(sim):
    sim.ok("node drain cp3")
    assert "without cp3 its quorum needs every other member; nothing was changed" in sim.run("reboot").text
    assert sim.run(unattended("restore --dry-run")).code == 2
