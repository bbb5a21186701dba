"""A copy that is restored beside its original is isolated until the user lifts that."""

import json
from functools import cache
from unittest.mock import patch

import pytest

from kbootstrap.components.node import isolation
from kbootstrap.operations.restore import original
from tests.support.simulated import clusters
from tests.support.simulated.outcomes import RESTORE
from tests.support.simulated.world.system import ISOLATION_TABLE

HOSTS = ("cp1", "w1")
BACKUPS = "/var/lib/kbootstrap/backups"
LIFT = f"kbootstrap {isolation.LIFT}"


def address(host):
    return clusters.address(host).replace(".0.", ".1.")


def inventory(hosts=HOSTS):
    return clusters.inventory(hosts).replace("198.18.0.", "198.18.1.")


def new_hosts():
    """Bare hosts at other addresses than the original's, with its backup."""
    sim, source = clusters.bare(()), clusters.running(HOSTS)["cp1"].disk
    sim.inventory = inventory()
    for host in (*HOSTS, "w2"):
        sim.world.add_host(host, address(host))
    sim["cp1"].disk.make_directories(BACKUPS)
    sim["cp1"].disk.update({path: source[path] for path in source.glob(f"{BACKUPS}/production-*")})
    return sim


def original_responds():
    return patch.object(original, "serves_with_ca", return_value=True)


@cache
def _restored():
    sim = new_hosts()
    with original_responds():
        return sim, sim.ok(RESTORE).text


@pytest.fixture
def sim():
    return _restored()[0].copy()


def isolated_nodes(sim):
    return {name for name, host in sim.world.hosts.items() if host.disk.find(ISOLATION_TABLE)}


def traces(sim):
    return [path for host in sim.world.hosts.values() for path in host.disk if "isolat" in path]


def codes(sim, key):
    return {problem["code"] for problem in sim.run("status --json").json[key]}


def test_the_restore_and_status_name_the_isolation_and_its_end(sim):
    text = " ".join(_restored()[1].split())
    assert "responds at 198.18.0.100:" in text
    assert LIFT in text
    assert LIFT in " ".join(sim.ok("status").text.split())
    assert json.loads(sim["cp1"].sh("cat /var/lib/kbootstrap/identity.json"))["forks"][0]["beside_parent"]
    assert isolated_nodes(sim) == {*HOSTS}
    sim.ok("plan")


def test_a_recovery_from_a_disaster_is_not_isolated():
    sim = new_hosts()
    assert LIFT not in " ".join(sim.ok(RESTORE).text.split())
    assert traces(sim) == []


def test_a_copy_on_other_host_names_loses_the_originals_nodes_and_their_pods():
    sim = new_hosts()
    sim.inventory = inventory(("cp1", "w2"))
    with original_responds():
        assert "deleted with their pods: w1." in " ".join(sim.ok(RESTORE).text.split())
    assert sim["cp1"].sh("kubectl get nodes -o name").split() == ["node/cp1", "node/w2"]
    assert '"w1"' not in sim["cp1"].sh("kubectl get pods --all-namespaces -o json")
    sim.ok("status")


@pytest.mark.parametrize("is_removed", [True, False])
def test_a_restore_in_place_deletes_a_node_only_if_the_cluster_has_lost_it_too(is_removed):
    sim = clusters.running(("cp1", "w1", "w2"))
    if is_removed:
        sim.ok("node remove w2 --yes")
    else:
        sim.inventory = clusters.inventory(HOSTS)
    sim.run(RESTORE)
    assert ("node/w2" not in sim["cp1"].sh("kubectl get nodes -o name")) == is_removed


@pytest.mark.long
def test_a_restore_in_place_does_not_look_for_an_original():
    sim = clusters.running(HOSTS)
    with original_responds() as handshake:
        sim.ok(RESTORE)
    assert (handshake.called, traces(sim)) == (False, [])


@pytest.mark.long
def test_the_rules_return_before_the_kubelet_after_a_reboot(sim):
    sim.ok("reboot --limit w1 --yes")
    assert isolated_nodes(sim) == {*HOSTS}


@pytest.mark.long
def test_a_new_node_is_isolated_and_known_to_the_others(sim):
    sim.inventory = inventory((*HOSTS, "w2"))
    assert "without --limit" in sim.run("up --limit w2").text
    assert not sim["w2"].running("kubelet")
    sim.ok("up")
    assert isolated_nodes(sim) == {*HOSTS, "w2"}
    assert address("w2") in sim["w1"].disk.text(str(isolation.RULES))


@pytest.mark.long
def test_half_added_control_planes_do_not_outvote_the_isolation(sim):
    for host in ("cp2", "cp3"):
        sim.world.add_host(host, address(host))
    sim.inventory = inventory((*HOSTS, "cp2", "cp3"))
    sim.run("up", kill="prepare@cp3")
    sim.ok("up")
    assert isolated_nodes(sim) == {*HOSTS, "cp2", "cp3"}


def test_lost_rules_are_reported_and_repaired(sim):
    sim["w1"].sh(f"nft delete table inet {isolation.TABLE}")
    assert codes(sim, "problems") == {"isolation-differs"}
    sim.ok("up")
    assert isolated_nodes(sim) == {*HOSTS}


@pytest.mark.parametrize("kill", [None, *(pytest.param(f"isolation@{host}", marks=pytest.mark.long) for host in HOSTS)])
def test_lifting_leaves_no_trace(sim, kill):
    sim.run(isolation.LIFT, kill=kill)
    sim.ok("resume -y")
    assert traces(sim) == []
    assert "cluster-isolated" not in codes(sim, "weak_points")
    sim.ok("status")
    sim.ok("plan")


@pytest.mark.long
def test_hosts_that_cannot_block_metallb_are_refused_before_any_change():
    sim = new_hosts()
    sim.inventory += "addons: {metallb: {pools: {public: {addresses: [198.18.0.200/29]}}}}\n"
    before = sim.copy()
    with original_responds(), patch.object(original, "EGRESS_KERNEL", (99, 0)):
        assert sim.run(f"{RESTORE} --json").json["error"]["code"] == "restore-not-isolated"
    assert sim.changes_since(before) == []


def test_reset_leaves_no_trace(sim):
    sim.ok("reset --yes")
    assert traces(sim) == []


@pytest.mark.long
@pytest.mark.parametrize("kill", ["isolate", "unfence", "isolation@w1"])
def test_an_interrupted_restore_stays_isolated_without_the_original(kill):
    sim = new_hosts()
    with original_responds():
        sim.run(RESTORE, kill=kill)
    sim.ok(RESTORE)
    assert isolated_nodes(sim) == {*HOSTS}
