"""A recreated Node object keeps everything that users have set, wherever the run is interrupted."""

import json
import sys
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.components.cluster.node_labels import ClusterNodes, NodeMetadata
from kbootstrap.components.cluster.registrations import (
    AssignPodCidrs,
    RecreateNode,
    SavedNodes,
    node_cidrs,
    registrations,
    replace_node,
    replacement_node,
)
from kbootstrap.facts.fact import Facts
from tests.support.golden import contexts
from tests.support.local_host import shell
from tests.support.responses import listing

NEW = IPv4Network("10.200.1.0/24")
NODE: dict[str, Any] = {
    "kind": "Node",
    "metadata": {
        "name": "w1",
        "uid": "1",
        "resourceVersion": "7",
        "labels": {"disk": "fast"},
        "annotations": {"team": "a", "flannel.alpha.coreos.com/backend-data": "{}"},
    },
    "spec": {
        "podCIDR": "10.244.1.0/24",
        "podCIDRs": ["10.244.1.0/24"],
        "unschedulable": True,
        "taints": [{"key": "a"}],
    },
    "status": {"addresses": [{"type": "InternalIP"}], "conditions": [{"type": "Ready", "status": "True"}]},
}

API = """\
import json, os, sys
path = os.environ["STORE"]
store = json.load(open(path))
def write(key, value):
    if store["steps"] == 0:
        sys.exit("killed")
    store["steps"] -= 1
    store.pop(key, None)
    if value is not None:
        store[key] = value
    json.dump(store, open(path, "w"))
words = [word for word in sys.argv[1:] if not word.startswith("--")]
if words[0] == "replace":
    item = json.load(sys.stdin)
    key = f"{item['kind'].lower()} {item['metadata']['name']}"
    if key in store:
        write(key, None)
    write(key, item)
elif words[0] == "annotate":
    pass
elif words[0] == "delete":
    write(" ".join(words[1:]), None)
elif words[0] == "get":
    part = sys.argv[-1].partition("{.")[2].rstrip("}").split(".")
    found = store.get(" ".join(words[1:]), {}).get(part[0], {}).get(part[1], "")
    print(found, end="")
"""
"""A fake kubectl that keeps objects in a file, and is killed after a given number of changes."""


class Cluster:
    """The objects of a cluster, and what runs do to them."""

    def __init__(self, directory: Path) -> None:
        self.path, self.program = directory / "store", directory / "api.py"
        self.program.write_text(API)
        self.path.write_text(json.dumps({"steps": 0, "node w1": NODE, "csinode w1": {}}))

    def run(self, script: str, steps: int = 99) -> None:
        self.path.write_text(json.dumps({**self.objects, "steps": steps}))
        kubectl = f"{sys.executable} {self.program}"
        shell(f"export STORE={self.path}\n" + script.replace(str(KUBECTL.path()), kubectl), "-eu")

    @property
    def objects(self) -> dict[str, Any]:
        found = json.loads(self.path.read_text())
        del found["steps"]
        return dict(found)


@pytest.mark.parametrize("steps", range(8))
def test_no_node_is_lost(tmp_path: Path, steps: int) -> None:
    cluster = Cluster(tmp_path)
    cluster.run(replace_node(replacement_node(NODE, NEW), keep_routes=True), steps)
    kept = frozenset({"w1"} if "configmap kbootstrap-node-w1" in cluster.objects else ())
    change = RecreateNode("w1").diff(Facts({SavedNodes(): kept}), frozenset())
    if change is not None:
        cluster.run(change.script)
    node = cluster.objects.pop("node w1")
    assert node["metadata"]["labels"] == {"disk": "fast"}
    assert node["metadata"]["annotations"]["team"] == "a"
    assert node["spec"]["taints"] == [{"key": "a"}]
    assert node["spec"]["unschedulable"]
    assert node["spec"]["podCIDR"] == ("10.244.1.0/24" if steps < 2 else str(NEW))
    assert [key for key in cluster.objects if key.startswith("configmap")] == []


def test_a_node_that_its_kubelet_has_registered_meanwhile_gets_its_labels_back(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    cluster.run(replace_node(replacement_node(NODE, NEW), keep_routes=True), 2)
    bare = {"kind": "Node", "metadata": {"name": "w1"}, "spec": {}}
    cluster.path.write_text(json.dumps({**cluster.objects, "steps": 0, "node w1": bare}))
    change = RecreateNode("w1").diff(Facts({SavedNodes(): frozenset({"w1"})}), frozenset())
    assert change is not None
    cluster.run(change.script)
    assert cluster.objects["node w1"]["metadata"]["labels"] == {"disk": "fast"}


def test_other_nodes_reread_its_subnet() -> None:
    """flanneld rereads a node when these annotations change, not when its pod CIDR does."""
    made = replacement_node(NODE, NEW)
    assert made["metadata"]["annotations"] == {"team": "a"}
    assert made["spec"]["podCIDRs"] == [str(NEW)]
    assert made["status"] == {"addresses": NODE["status"]["addresses"]}  # the kubelet says when it is ready


def test_only_nodes_deleted_by_a_run_are_recreated() -> None:
    kept = SavedNodes().value([listing({"metadata": {"labels": {"kbootstrap.io/node": "w1"}}})])
    assert kept == {"w1"}
    assert RecreateNode("w2").diff(Facts({SavedNodes(): kept}), frozenset()) is None


def test_new_nodes_get_free_subnets() -> None:
    there = {
        "w1": NodeMetadata({}, frozenset(), pod_cidr=IPv4Network("10.200.0.0/24")),
        "w2": NodeMetadata({}, frozenset(), pod_cidr=IPv4Network("10.244.1.0/24")),
        "w3": NodeMetadata({}, frozenset()),
    }
    step = AssignPodCidrs(("w1", "w2", "w3", "w4"), IPv4Network("10.200.0.0/16"), 24, 60)
    change = step.diff(Facts({ClusterNodes(): there}), frozenset())
    assert change is not None
    assert change.diff.splitlines() == ["w3: 10.200.1.0/24", "w4: 10.200.2.0/24"]
    assert replace(step, nodes=("w1", "w2")).diff(Facts({ClusterNodes(): there}), frozenset()) is None


@pytest.mark.parametrize(
    ("own", "in_use", "ok", "assigned"),
    [("", "", True, True), ("", "10.200.0.0/24", False, False), ("10.200.0.0/24", "10.200.0.0/24", True, False)],
)
def test_a_plan_without_the_nodes_assigns_no_subnet_twice(tmp_path, own, in_use, ok, assigned) -> None:
    step = AssignPodCidrs(("w1",), IPv4Network("10.200.0.0/16"), 24, 60)
    change = step.diff(Facts({ClusterNodes(): None}), frozenset())
    assert change is not None
    stub = f"""\
kubectl() {{
  case $* in *'get nodes'*) echo {in_use} ;; *'get node w1'*) echo {own} ;; *patch*) >{tmp_path}/assigned ;; esac
}}
"""
    result = shell(stub + change.script.replace(str(KUBECTL.path()), "kubectl"), "-eu")
    assert (result.ok, (tmp_path / "assigned").exists()) == (ok, assigned)
    assert ok or "w1 has no pod CIDR yet" in result.errors


def test_controller_managers_allocate_without_a_former_cidr() -> None:
    usual = contexts.ctx(contexts.TOPOLOGIES["vip"], "cp1")
    assert registrations(usual) == node_cidrs(usual) == []
    moving = contexts.cluster(
        usual.cluster.hosts, {"network": {"pods": "10.200.0.0/16", "former_pods": ["10.244.0.0/16"]}}
    )
    assert node_cidrs(contexts.ctx(moving, "cp1"))
    assert node_cidrs(contexts.ctx(moving, "cp2")) == []
    [step] = registrations(replace(contexts.ctx(moving, "cp1"), limit=frozenset({"w1"})))
    assert step == RecreateNode("w1")
