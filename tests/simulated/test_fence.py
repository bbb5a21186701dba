"""`node fence` taints a node only when its host is off, and `node resume` ends that."""

import pytest

from kbootstrap.facts.kubernetes.nodes import OUT_OF_SERVICE
from tests.support.simulated.clusters import NEW, POWER, address, running
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.outcomes import GO, kill_points
from tests.support.simulated.world import network

FENCE = "node fence w1 --yes"
NO_STATUS = POWER.replace(", status: 'bmc status {host}'", "")


def cluster(power=POWER, lost=()):
    sim = running()
    sim.inventory += power
    add_pod(sim, "db-0")
    sim.lose(*lost)
    return sim


def add_pod(sim, name, controller=True, **spec):
    owner = {"apiVersion": "example.com/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": controller}
    body = {"metadata": {"ownerReferences": [owner]}, "spec": {"nodeName": "w1", **spec}, "status": {}}
    sim.api.patch("pods", "shop", name, body)


def fenced(sim):
    return [name for name, node in sim.nodes().items() if OUT_OF_SERVICE.key in str(node["spec"])]


def findings(sim):
    return {one["code"]: one["commands"] for one in sim.run("status --json").json["problems"]}


def failure(sim, command=FENCE):
    """Run a fence that must release nothing. Return its exit code and its error's code."""
    before = sim.copy()
    outcome = sim.run(f"{command} --json")
    assert (fenced(sim), bool(sim.api.find("pods", "shop", "db-0"))) == ([], True), outcome
    assert outcome.code != 5 or not sim.changes_since(before)
    assert "--powered-off" not in str(outcome.json["error"]["commands"])
    return outcome.code, outcome.json["error"]["code"]


def test_a_dead_worker_is_fenced_and_returns():
    sim = cluster(POWER.replace("bmc off", "bmc fail"), ["w1"])  # as `virsh destroy` does for a host that is off
    assert findings(sim)["node-unfenced"] == [["node", "fence", "w1"]]
    sim.ok(FENCE)
    assert not sim.api.find("pods", "shop", "db-0")
    assert [*findings(sim)] == ["host-unreachable", "node-fenced"]
    assert sim.run("node resume w1").code == 4
    sim["w1"].boot()
    sim.ok("up")
    assert findings(sim) == {"node-fenced-back": [["node", "resume", "w1"]]}
    sim.ok("node resume w1")
    assert findings(sim) == {}


@pytest.mark.parametrize(
    ("power", "partitioned", "options", "expected"),
    [
        (POWER.replace("bmc off", "bmc fail"), (), "", (1, "power-unconfirmed")),
        (POWER.replace("bmc off", "bmc ignore"), (), "", (7, "power-still-on")),
        (POWER.replace("bmc off", "bmc ignore"), ["w1"], "", (7, "power-still-on")),
        (POWER.replace("bmc status", "bmc fail"), ["w1"], "", (5, "power-unconfirmed")),
        (NO_STATUS.replace("bmc off", "bmc ignore"), (), "", (7, "power-still-on")),
        (NO_STATUS, ["w1"], "", (5, "power-unconfirmed")),
        ("power: {sysrq: true}\n", ["w1"], "", (5, "power-unconfirmed")),
        ("", (), "--powered-off", (5, "power-still-on")),
        (POWER, ["w1"], "--powered-off", (5, "power-still-on")),
    ],
    ids=range(9),
)
def test_a_host_that_may_be_on_is_not_tainted(power, partitioned, options, expected):
    sim = cluster(power, partitioned)
    sim.world.partitioned = partitioned
    assert failure(sim, f"{FENCE} {options}") == expected


@pytest.mark.parametrize("evidence", ["lease", "port"])
def test_any_sign_of_life_overrules_the_bmc(evidence, monkeypatch):
    sim = cluster()
    if evidence == "port":
        monkeypatch.setattr(network, "port_state", lambda *_: "closed")
    else:
        sim.inventory = sim.inventory.replace(address("w1"), address("w9"))
        sim.inventory = sim.inventory.replace("status {host}", "status w2 {host}")
        sim.lose("w2")
        sim.api.patch("leases", "kube-node-lease", "w1", {"spec": {"holderIdentity": "w1", "leaseDurationSeconds": 40}})
    assert failure(sim) == (7, "power-still-on")


def test_the_operator_stands_in_for_a_dead_bmc_but_only_once():
    sim = cluster(POWER.replace("bmc status", "bmc fail"), ["w1"])
    sim.run(f"{FENCE} --powered-off", kill="confirm-off")
    assert failure(sim, "resume --yes") == (5, "power-unconfirmed")
    sim.ok(f"{FENCE} --powered-off")
    assert fenced(sim) == ["w1"]


def test_a_killed_fence_is_resumed():
    for sim in kill_points(cluster(), FENCE).values():
        assert findings(sim)["operation-unfinished"][0] == ["resume"]
        sim.ok("resume --yes")
        assert (fenced(sim), sim.api.find("pods", "shop", "db-0")) == (["w1"], None)


def test_a_control_plane_host_is_fenced_unless_the_quorum_needs_it():
    assert failure(cluster(lost=["cp3"]), "node fence cp1 --yes") == (5, "node-needed")
    assert "node-unfenced" not in findings(cluster(lost=["cp1"]))
    for sim in (cluster(NO_STATUS), cluster(lost=["cp1"])):
        sim.ok("node fence cp1 --yes")
        assert (fenced(sim), sim["cp1"].is_on) == (["cp1"], False)


def test_the_only_control_plane_host_is_not_fenced():
    sim = running(("cp1", "w1"))
    sim.inventory += POWER
    outcome = sim.run("node fence cp1 --yes")
    assert (outcome.code, "the only control-plane host" in outcome.text, sim["cp1"].is_on) == (5, True, True)


def test_a_prompt_without_a_terminal_names_the_flag():
    outcome = cluster(lost=["w1"]).run("node fence w1")
    assert (outcome.code, "pass --yes" in outcome.text) == (130, True)


def test_a_dry_run_names_the_pods_that_do_not_move():
    sim = cluster()
    add_pod(sim, "tied", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    add_pod(sim, "tolerant", tolerations=[{"operator": "Exists"}])
    add_pod(sim, "bare", controller=False)
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}]}
    spec = {
        "claimRef": {"namespace": "shop", "name": "data"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    sim.api.patch("persistentvolumes", "", "local", {"spec": spec})
    sim.api.patch("persistentvolumeclaims", "shop", "data", {})
    before, outcome = sim.copy(), sim.run("node fence w1 --dry-run")
    assert (outcome.code, sim.run("node fence w1", typed="n").code, sim.changes_since(before)) == (2, 130, [])
    for text in ("shop/tied cannot run elsewhere", "shop/tolerant stays", "shop/bare is deleted for good"):
        assert text in outcome.text
    sim.ok(FENCE)
    assert [pod["metadata"]["name"] for pod in sim.api.list("pods", fields="spec.nodeName=w1")] == ["tolerant"]


def test_the_taint_stays_while_a_former_pod_does():
    sim = cluster()
    sim.ok(FENCE)
    add_pod(sim, "stuck", tolerations=[{"key": "other", "operator": "Exists"}])  # the simulator does not evict it
    sim["w1"].boot()
    assert "still on the node: shop/stuck" in sim.run("node resume w1").text
    assert fenced(sim) == ["w1"]


def test_a_host_is_fenced_and_removed_during_an_upgrade():
    sim = cluster()
    sim.run(f"upgrade --to {NEW} --no-probes --yes", kill="backup")
    sim.ok(FENCE)
    sim.ok(f"node remove w1 --gone {GO}")
    assert [*findings(sim)] == ["operation-unfinished"]


def test_a_node_of_kubeadm_is_fenced_and_returns():
    sim = kubeadm().copy()
    sim.inventory += POWER
    assert sim.run("node fence cp1 --yes").code == 5
    sim.ok(FENCE)
    sim["w1"].boot()
    assert findings(sim)["node-fenced-back"] == [["node", "resume", "w1"]]
    sim.ok("node resume w1")
    assert fenced(sim) == []
