"""A restore onto other hosts makes a fork, which stays one whatever happens to its hosts."""

import json
from dataclasses import replace
from functools import cache
from ipaddress import IPv4Address

import pytest

from kbootstrap.components.etcd.backup import JOB
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.private import private_dir
from tests.support.preflight_facts import cluster
from tests.support.simulated.clusters import KEY_FILE, add_secret, address, running, secrets
from tests.support.simulated.connection import SimulatedConnection
from tests.support.simulated.identities import RESTORE, STATE, refused
from tests.support.simulated.kubeadm import kubeadm

HOSTS = ("cp1", "w1")


def backups(sim):
    host = sim["cp1"]
    paths = (path for path, entry in host.disk.items() if path.startswith(f"{STATE}/backups/production-"))
    return {path: SimulatedConnection(host.name, host).run(f"cat {path}").stdout for path in paths}


def save(sim, directory):
    for path, content in backups(sim).items():
        (directory / path.rpartition("/")[2]).write_bytes(content)


def lose_all(sim, directory, hosts=HOSTS):
    """Return the command that restores onto the bare hosts that take their place."""
    save(sim, directory)
    sim.swap(*hosts)
    return f"{RESTORE} --from {directory}"


def lineage(sim, hosts=HOSTS):
    """The IDs of the forks, which all hosts and the backup job must have."""
    records = [json.loads(sim[host].sh(f"cat {IDENTITY}")) for host in hosts]
    records.append(json.loads(sim["cp1"].sh(f"cat {JOB.config}"))["config"])
    [shared] = {tuple(fork["id"] for fork in record["forks"]) for record in records}
    return shared


@pytest.fixture
def forked():
    return _forked().copy()


@cache
def _forked():
    sim = running(HOSTS)
    with private_dir() as directory:
        plan = sim.ok(lose_all(sim, directory)).text
    assert f"they become the fork {lineage(sim)[0]} of the original, and get its keys" in plan
    return sim


def test_a_restore_in_place_does_not_fork(forked):
    before, original = lineage(forked), running(HOSTS)
    forked.ok("backup run")
    for sim in (forked, original):
        assert "become the fork" not in sim.ok(RESTORE).text
    assert (lineage(forked), lineage(original)) == (before, ())


def test_the_same_command_restores_after_a_second_disaster(forked, tmp_path):
    save(running(HOSTS), tmp_path)
    [first] = lineage(forked)
    add_secret(forked, "later")
    forked.ok("backup run")
    forked.ok(lose_all(forked, tmp_path))
    assert (lineage(forked)[1:], secrets(forked)) == ((first,), {"saved", "later"})


def test_a_fork_takes_its_parent_s_backup_only_by_name(forked):
    original = running(HOSTS)
    for path, content in backups(original).items():
        SimulatedConnection("cp1", forked["cp1"]).put(content, path)
    [name] = {path.rpartition("/")[2].partition(".")[0] for path in backups(original)}
    listed = forked.run("backup list --json").json
    assert (listed["backups"], [one["id"] for one in listed["other_clusters"]]) == ([], [name])
    assert f"pass {name};" in forked.run(f"{RESTORE} --json").json["error"]["hint"]
    assert forked.run(f"{RESTORE} {name} --dry-run").code == 2


def test_hosts_that_come_later_are_of_the_fork(forked):
    before = lineage(forked)
    forked.world.add_host("w2", address("w2"))
    forked.inventory += f"  w2: {{address: {address('w2')}, roles: [worker]}}\n"
    forked.ok("up")
    forked.swap("w1")
    forked.ok("node replace w1 -y")
    assert lineage(forked, (*HOSTS, "w2")) == before


def test_a_fork_survives_the_damage_of_its_identity(forked):
    before = lineage(forked)
    forked["cp1"].sh(f"echo damaged >{IDENTITY}")
    forked.ok("up")
    assert lineage(forked) == before


def test_the_original_refuses_a_host_of_the_fork(forked):
    original = running(HOSTS)
    SimulatedConnection("w1", original["w1"]).put(forked["w1"].sh(f"cat {IDENTITY}").encode(), str(IDENTITY))
    assert "belongs to the fork" in str(refused(original, "up", "wrong-cluster"))


@pytest.mark.long
@pytest.mark.parametrize("phase", ["aside", "unfence"])
def test_a_repeated_restore_keeps_its_fork(phase, tmp_path):
    sim = running(HOSTS)
    sim.run(command := lose_all(sim, tmp_path), kill=phase)
    [begun] = json.loads(sim["cp1"].sh(f"cat {IDENTITY}"))["forks"]
    sim.ok(command)
    assert (lineage(sim), secrets(sim)) == ((begun["id"],), {"saved"})


@pytest.mark.long
def test_a_worker_that_has_survived_joins_the_fork(tmp_path):
    sim = running(HOSTS)
    sim.ok(lose_all(sim, tmp_path, ["cp1"]))
    assert len(lineage(sim)) == 1


@pytest.mark.long
def test_a_kubeadm_cluster_forks_only_on_rebuilt_hosts():
    sim = kubeadm()
    sim.ok(f"{RESTORE} --no-verify")
    assert lineage(sim, ["cp1"]) == ()
    for host in sim.world.hosts.values():
        host.sh(f"rm -f {IDENTITY}")
    sim.ok(f"{RESTORE} --no-verify")
    [fork] = lineage(sim, ["cp1"])
    assert f"-fork-{fork}" in sim.ok("backup run").text
    sim.ok(f"backup rehearse --identity {KEY_FILE}")
    sim.ok("adopt -y")
    assert lineage(sim, ["cp1"]) == (fork,)


@pytest.mark.long
def test_kubeadm_hosts_that_took_backups_before_the_restore_fork_too(monkeypatch):
    sim = kubeadm()
    parent = replace(cluster(), hosts=(replace(cluster().hosts[0], address=IPv4Address("198.18.4.11")),))
    monkeypatch.setattr("kbootstrap.operations.restore.fork.cluster_in", lambda _archive: parent)
    sim.ok(f"{RESTORE} --no-verify")
    assert len(lineage(sim, ["cp1"])) == 1
