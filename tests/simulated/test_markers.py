"""No command deletes data that it has not named: not at any moment, with a lost host, or after an interruption."""

from functools import cache

import pytest

from tests.support.simulated.clusters import HOSTS, address, bare, running
from tests.support.simulated.markers import (
    AUDIT_LOG,
    BACKUP,
    BESIDE_BINARIES,
    OTHER_CONTAINERD,
    TEMPORARY,
    USERS,
    VOLUME,
    VOLUMES,
    mark,
    markers,
    unnamed,
)
from tests.support.simulated.matrix.cells import OPERATIONS, before
from tests.support.simulated.matrix.operator import unattended
from tests.support.simulated.outcomes import GO, kill_points
from tests.support.simulated.shell.programs import PROGRAMS

long = pytest.mark.long

KEEP_DATA = "reset --keep-data"
WIPES = ("reset", KEEP_DATA, "node remove w1", "node remove cp2 cp3", "node replace cp2 --force")


def with_volumes(hosts=HOSTS, settings="{}"):
    sim = running(hosts)
    sim.inventory += f"addons: {{local-path: {settings}}}\n"
    return mark(sim)


def check(sim, command, codes=(0,)):
    """Run a command, and compare the markers after each of its phases with what it has listed. Return the outcome."""
    start, lost = markers(sim), {}

    def look(_point=""):
        now = markers(sim)
        lost.update({marker: paths for marker, paths in start.items() if marker not in now})
        return now

    line = unattended(command, "--no-verify")
    outcome = sim.run(line, after_phase=look, inside=True)
    now = look()
    assert outcome.code in codes, outcome
    assert not unnamed(lost, outcome), outcome
    assert not [marker for marker in start if marker[1] in USERS and marker[1] not in now.get(marker, ())]
    paths = {path for _, path in lost}
    if command == KEEP_DATA:
        assert paths <= {*TEMPORARY, BESIDE_BINARIES}
    if command.startswith("node"):
        assert paths.isdisjoint((VOLUME, BACKUP, AUDIT_LOG))
    return outcome


@pytest.mark.parametrize("command", WIPES)
def test_a_wipe_deletes_only_what_it_names(command):
    sim = with_volumes()
    check(sim, command)
    left = markers(sim)
    assert any((host, TEMPORARY[0]) not in left for host in HOSTS)
    assert (("w1", VOLUME) in left) == (command != "reset")


@long
@pytest.mark.parametrize("operation", OPERATIONS)
def test_every_operation(operation):
    check(mark(before(operation)), OPERATIONS[operation][0])


@long
@pytest.mark.parametrize("operation", ["reset", "remove", "replace", "restore", "undo", "recover", "upgrade", "rotate"])
def test_after_an_interruption(operation):
    command, sim = OPERATIONS[operation][0], mark(before(operation))
    limit = "".join(f" --limit !{name}" for name, host in sim.world.hosts.items() if not host.is_on)
    for killed in kill_points(sim, unattended(command, "--no-verify")).values():
        check(killed.copy(), "resume")
        check(killed.copy(), KEEP_DATA + limit, codes=(0, 5) if limit else (0,))


def test_an_interrupted_restore_leaves_the_only_data_to_a_reset_that_keeps_it():
    sim = with_volumes()
    sim.run(unattended("restore"), kill="aside@cp3")
    assert "/backups from an etcd host to this machine" in sim.copy().ok(f"{KEEP_DATA} --yes").text
    check(sim, KEEP_DATA)
    for host in HOSTS[:3]:
        [path] = markers(sim)[host, "/var/lib/etcd/member/marker"]
        assert path.startswith("/var/backups/kbootstrap/")


@long
@pytest.mark.parametrize("command", ["reset --keep-data --limit !cp3", "node remove w1", "node remove cp2 cp3 --gone"])
def test_with_a_lost_member(command):
    sim = with_volumes()
    sim.lose("cp3")
    check(sim, command)


def test_a_removal_renames_volumes_and_a_replacement_leaves_them():
    sim = with_volumes()
    check(sim, "node replace w1 --force")
    assert markers(sim)["w1", VOLUME] == {VOLUME}
    outcome = check(sim, "node remove w1")
    [path] = markers(sim)["w1", VOLUME]
    assert path.startswith(f"{VOLUMES}/removed-")
    assert f"on w1: move {VOLUME.removesuffix('/marker')} (the volume of the claim shop/data)" in outcome.text


@pytest.mark.parametrize("command", ["reset", "node remove w1"])
def test_a_shared_volume_is_never_touched(command):
    sim = with_volumes(settings="{shared: true}")
    check(sim, command)
    assert markers(sim)["w1", VOLUME] == {VOLUME}


def claim(sim, node):
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    spec = {
        "claimRef": {"namespace": "shop", "name": "data"},
        "local": {"path": VOLUME.removesuffix("/marker")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    sim.api.patch("persistentvolumes", "", "pvc-0a", {"spec": spec})
    sim.api.patch("persistentvolumeclaims", "shop", "data", {"spec": {}})


def test_a_live_claim_stops_the_removal_of_a_host_that_has_lost_its_member():
    sim = with_volumes()
    claim(sim, "cp3")
    sim["cp3"].sh("systemctl stop etcd; mv /var/lib/etcd/member /tmp")
    assert "shop/data: its volume is only on cp3" in check(sim, "node remove cp2 cp3", codes=(5,)).text


def test_a_host_that_was_given_up_and_responds_keeps_its_volumes():
    sim = with_volumes()
    claim(sim, "w1")
    assert "the data of the claim shop/data stays on w1" in check(sim, "node remove w1 --gone").text


@cache
def _with_etcd_host():
    sim = bare(("cp1",))
    sim.world.add_host("etcd1", address("w9"))
    sim.inventory += f"  etcd1: {{address: {address('w9')}, roles: [etcd]}}\n"
    sim["cp1"].disk.put("/usr/local/bin/ctr", "the user's ctr")
    sim["cp1"].disk.put("/etc/containerd/config.toml", "# the first\n")
    sim.ok("up")
    return mark(sim)


@pytest.mark.parametrize("command", ["reset", KEEP_DATA])
def test_the_users_containerd_on_an_etcd_host_is_untouched(command):
    sim = _with_etcd_host().copy()
    check(sim, command)
    assert [markers(sim).get(("etcd1", path)) for path in OTHER_CONTAINERD] == [{path} for path in OTHER_CONTAINERD]


def test_replaced_files_are_saved_once_and_come_back():
    sim = _with_etcd_host().copy()
    sim["cp1"].disk.put("/etc/containerd/config.toml", "# the second\n")
    sim.ok("up")
    check(sim, "reset")
    disk = sim["cp1"].disk
    assert (disk.text("/usr/local/bin/ctr"), disk.text("/etc/containerd/config.toml")) == (
        "the user's ctr",
        "# the first\n",
    )
    assert [disk.text(path) for path in disk.glob("/etc/containerd/config.toml.*")] == ["# the second\n"]


def test_a_linked_directory_keeps_its_other_files():
    sim = running()
    sim["w1"].sh("mv /var/lib/containerd /data; ln -s /data /var/lib/containerd; touch /data/own.db")
    assert "/var/lib/containerd/own.db (not kbootstrap's)" in sim.ok(f"{KEEP_DATA} --yes").text
    assert sim["w1"].disk.names("/data") == ["own.db"]


def test_a_local_target_within_a_wiped_directory_is_kept():
    sim, path = running(), "/var/lib/kbootstrap/offsite"
    sim.inventory = sim.inventory.replace("backup:\n", f"backup:\n  targets: {{disk: {{type: local, path: {path}}}}}\n")
    sim["cp1"].disk.put(f"{path}/backup", "")
    sim.ok("reset --yes")
    assert sim["cp1"].disk.glob(f"/var/backups/kbootstrap/*{path}/backup")


def test_data_that_appears_after_the_prompt_is_kept():
    sim, directory = running(), "/var/lib/kbootstrap/snapshots"

    def add_snapshots(point):
        """The first host's reset has begun, and the second one's is still to be planned again."""
        other = {"services@cp2": "cp3", "services@cp3": "cp2"}.get(point)
        if other and sim[other].disk.find("/var/lib/etcd/member"):
            sim[other].disk.put(f"{directory}/late", "")

    sim.ok(f"node remove cp2 cp3 {GO}", after_phase=add_snapshots)
    assert any(sim[host].disk.glob("/var/backups/kbootstrap/*/snapshots/late") for host in ("cp2", "cp3"))


def test_a_mount_within_the_data_stops_a_reset_before_it_begins():
    sim = with_volumes()
    mounts = sim["w1"].disk.text("/proc/self/mounts")
    sim["w1"].disk.put("/proc/self/mounts", f"{mounts}/dev/vda {VOLUME.removesuffix('marker')}shared ext4 rw 0 0\n")
    start = sim.copy()
    outcome = sim.run("reset --yes --json")
    assert (outcome.code, outcome.json["error"]["problems"][0]["code"]) == (5, "reset-mounted")
    assert sim.changes_since(start) == []


def test_data_is_copied_from_another_disk_only_if_there_is_space(monkeypatch):
    def df(shell, *arguments, real=PROGRAMS["df"]):
        head, *rows = real(shell, *arguments).splitlines()
        paths = arguments[-len(rows) :]
        rows = [row + "var/lib/etcd" * path.startswith("/var/lib/etcd") for row, path in zip(rows, paths, strict=True)]
        return "\n".join((head, *rows, ""))

    sim = with_volumes()
    monkeypatch.setitem(PROGRAMS, "df", df)
    sim["cp2"].free_bytes = 2**20
    assert "MiB in /var/backups/kbootstrap, and 1 MiB are free" in check(sim, KEEP_DATA, codes=(5,)).text
    sim["cp2"].free_bytes = 2**30
    check(sim, KEEP_DATA)
    assert not sim["cp2"].disk.find("/var/lib/etcd/member")


def test_a_node_without_volumes_claims_to_keep_none():
    sim = running()
    sim.inventory += "addons: {local-path: {}}\n"
    assert VOLUMES not in sim.ok("reset --yes").text
