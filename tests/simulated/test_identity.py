"""Commands with an inventory that leads to the hosts of another cluster, or to the wrong ones of its own."""

import json
import shlex
import tarfile
from functools import cache

import pytest

from tests.support.simulated import clusters
from tests.support.simulated.clusters import HOSTS, address
from tests.support.simulated.identities import RESTORE, STATE, age, as_released, refused

__all__ = ["age"]


@cache
def other_cluster(name):
    simulation = clusters.bare()
    simulation.inventory = clusters.inventory(name=name)
    simulation.ok("up")
    return simulation


def with_foreign(host, name):
    """A cluster that has lost a host, whose address a host of another cluster now has."""
    simulation = clusters.running()
    simulation[host].disk = other_cluster(name).copy()[host].disk
    simulation[host].boot()
    simulation.run("status")  # time passes, and the cluster notices the loss
    return simulation


def identities(simulation):
    return {name: json.loads(simulation[name].sh(f"cat {STATE}/identity.json")) for name in HOSTS}


@pytest.mark.parametrize(
    "command",
    ["up", "reset -y", "unlock -y", "backup run", "backup prune", "backup list", "node remove w1 --gone -y", RESTORE],
)
def test_no_command_works_on_a_cluster_with_another_name(age, command):
    simulation = age(clusters.running())
    simulation.inventory = clusters.inventory(name="staging")
    error = refused(simulation, command, "wrong-cluster")
    assert "belongs to the cluster production, not to staging" in str(error)
    assert not error["commands"]


def test_a_support_bundle_has_nothing_from_another_cluster(tmp_path):
    file = tmp_path / "bundle.tar.gz"
    with_foreign("w1", "staging").run(f"support-bundle --limit w1 --output {file}")
    with tarfile.open(file) as archive:
        [name] = (name for name in archive.getnames() if "/hosts/" in name)
        assert b"belongs to the cluster staging" in archive.extractfile(name).read()


@pytest.mark.parametrize("command", ["kubeconfig", "backup export-keys -o keys"])
def test_no_credentials_come_from_a_cluster_with_another_name(command):
    simulation = clusters.running()
    simulation.inventory = clusters.inventory(name="staging")
    outcome = simulation.run(command)
    assert (outcome.code, "belongs to the cluster production" in outcome.text) == (5, True), outcome


@pytest.mark.parametrize("name", ["staging", "production"])
def test_a_worker_of_another_cluster_is_left_alone(age, name):
    simulation = age(with_foreign("w1", name))
    before = simulation.copy()
    for command in ("reset -y", "node replace w1 --force -y", "up"):
        error = refused(simulation, command, "wrong-cluster")
    assert "wrong-cluster" in simulation.run("status --json").stdout
    simulation.ok(shlex.join([*error["commands"][0], "-y"]))
    assert "w1" not in simulation.nodes()
    assert [one for one in simulation.changes_since(before) if one.startswith("w1:")] == []


def test_a_restore_does_not_take_a_worker_of_another_cluster():
    refused(as_released(with_foreign("w1", "production")), RESTORE, "wrong-cluster")


def test_the_majority_decides_between_clusters_of_one_name(age):
    simulation = age(with_foreign("cp1", "production"))
    assert "cp1: belongs to another cluster than cp2" in simulation.run("up").text
    simulation.lose("cp3", "w1", "w2")
    refused(simulation, "reset --limit cp1 -y", "wrong-cluster")


def test_swapped_addresses(age):
    simulation = age(clusters.running())
    simulation.inventory = simulation.inventory.replace("w1:", "x:").replace("w2:", "w1:").replace(" x:", " w2:")
    for command in ("up", "node remove w1 -y", "reset --limit w1 -y"):
        assert f"the machine at {address('w2')} is w2" in str(refused(simulation, command, "wrong-host"))


def test_released_hosts_get_one_identity_without_a_change():
    simulation = as_released(clusters.running())
    assert "Nothing to change" in simulation.ok("up --limit w1").text
    simulation.ok("up")
    found = identities(simulation)
    assert (len({one["id"] for one in found.values()}), [one["host"] for one in found.values()]) == (1, [*HOSTS])


def test_damaged_files_stay_repairable():
    simulation = clusters.running()
    before = identities(simulation)
    ca = other_cluster("staging")["w1"].sh("cat /etc/kubernetes/pki/ca.crt")
    simulation["w1"].disk.put("/etc/kubernetes/pki/ca.crt", ca)
    simulation["w1"].sh(f"echo x >{STATE}/identity.json; echo x >/etc/kubernetes/kubelet.conf")
    simulation["cp1"].disk.put(f"{STATE}/identity.json", json.dumps(before["cp1"] | {"id": "0"}))
    simulation["cp2"].sh(f": >{STATE}/identity.json; echo '[' >{STATE}/inventory.yml")
    simulation.ok("up")
    assert identities(simulation) == before


def test_a_host_that_missed_a_rotation_stays_a_member():
    simulation, earlier = clusters.running(), clusters.running()
    simulation.ok("rotate all -y")
    assert identities(simulation) == identities(earlier)
    simulation["w1"].disk = earlier["w1"].disk
    simulation["w1"].boot()
    as_released(simulation).ok("up")


def test_a_restore_gives_bare_hosts_the_id_of_the_backup():
    simulation, earlier = clusters.running(), clusters.running()
    simulation.swap(*HOSTS)
    copy_backups(earlier, simulation)
    simulation.ok(RESTORE)
    restored = identities(simulation)
    assert {name: own | {"forks": []} for name, own in restored.items()} == identities(earlier)
    assert len({fork["id"] for own in restored.values() for fork in own["forks"]}) == 1


def test_the_backup_of_another_cluster_of_the_same_name_is_refused():
    simulation = other_cluster("production").copy()
    simulation.swap("cp1", "cp2", "cp3")
    copy_backups(clusters.running(), simulation)
    refused(simulation, RESTORE, "backup-of-other-cluster")


def copy_backups(source, target):
    disk = target["cp1"].disk
    disk.make_directories(f"{STATE}/backups")
    for host in source.world.hosts.values():
        disk.update({path: host.disk[path] for path in host.disk.glob(f"{STATE}/backups/production-*")})


def test_an_interrupted_rename_resumes_and_keeps_the_backups(age):
    simulation = age(clusters.running())
    simulation.inventory = clusters.inventory(name="shop")
    refused(simulation, "up --rename-from typo", "wrong-cluster")
    simulation.run("up --rename-from production", kill="etcd")
    simulation.ok("resume")
    simulation.ok("plan")
    simulation.ok(RESTORE)
    assert clusters.secrets(simulation) == {"saved"}
    simulation.inventory = clusters.inventory()
    assert "set `cluster.name` to shop" in str(refused(simulation, "up", "wrong-cluster"))


def test_a_host_that_missed_a_rename_catches_up():
    simulation = clusters.running()
    cluster_id = identities(simulation)["w1"]["id"]
    simulation.inventory = clusters.inventory(name="shop")
    simulation.ok("up --rename-from production --limit '!w2'")
    simulation.ok(shlex.join(refused(simulation, "up", "wrong-cluster")["commands"][0]))
    assert {(one["id"], one["cluster"]) for one in identities(simulation).values()} == {(cluster_id, "shop")}


def test_a_host_moves_after_a_reset_under_its_own_names():
    simulation = with_foreign("w2", "staging")
    simulation.files["old.yml"] = (
        f"apiVersion: kbootstrap/v1\ncluster: {{name: staging, kubernetes: {clusters.OLD}}}\n"
        f"hosts:\n  w2: {{address: {address('w2')}, roles: [control-plane]}}\n"
    )
    simulation.ok("reset -y -i old.yml")
    simulation.ok("up")
    assert identities(simulation) == identities(clusters.running())
