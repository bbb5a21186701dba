"""Labels and taints that leave the inventory are removed from the node; those set by others stay."""

import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.components.cluster.node_labels import ClusterNodes, NodeLabels, NodeMetadata, labels_of, node_metadata
from kbootstrap.components.node.kubelet import taints
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Host, Role, Taint
from kbootstrap.steps.step import Change
from tests.support.golden.contexts import TOPOLOGIES, host
from tests.support.local_host import shell

WORKER = "node-role.kubernetes.io/worker"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
PLAIN = host("n1", 21, frozenset({Role.WORKER}))
GPU = replace(PLAIN, labels={"gpu": "true"}, taints=(Taint("gpu", "true", "NoSchedule"),))
BOTH = host("n1", 21, frozenset({Role.WORKER, Role.CONTROL_PLANE}))
ALONE = host("n1", 21, frozenset({Role.CONTROL_PLANE}))

API = """\
import json, os, sys
path = os.environ["NODE"]
node = json.load(open(path))
command = [word for word in sys.argv[1:] if not word.startswith("--")]
options = dict(word[2:].split("=", 1) for word in sys.argv[1:] if word.startswith("--") and "=" in word)
taints = node["spec"].setdefault("taints", [])
steps = int(open(path + ".steps").read())
if command[0] in ("patch", "taint"):
    if steps == 0:
        sys.exit("killed")
    open(path + ".steps", "w").write(str(steps - 1))
if command[0] == "get":
    print("".join(f"{t['key']}:{t['effect']} " for t in taints), end="")
elif command[0] == "patch":
    for part, values in json.loads(options["patch"])["metadata"].items():
        merged = {**node["metadata"].get(part, {}), **values}
        node["metadata"][part] = {name: value for name, value in merged.items() if value is not None}
    if "output" in options:
        print(node["metadata"].get("annotations", {}).get(options["output"][32:-1].replace("\\.", "."), ""), end="")
elif command[0] == "taint":
    for text in command[3:]:
        pair, effect = text.rstrip("-").split(":")
        key, _, value = pair.partition("=")
        others = [taint for taint in taints if (taint["key"], taint["effect"]) != (key, effect)]
        if text.endswith("-"):
            assert others != taints, f"taint {text} not found"
        else:
            others.append({"key": key, "value": value, "effect": effect})
        taints = others
    node["spec"]["taints"] = taints
json.dump(node, open(path, "w"))
"""
"""A fake kubectl that keeps one node in a file, and is killed after a given number of changes."""


class Node:
    """A node of a cluster, and an `up` for it."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "node.json"
        (directory / "api.py").write_text(API)
        self.command = f'kubectl() {{ NODE={self.file} {sys.executable} -IS {directory}/api.py "$@"; }}\n'
        self.write({"metadata": {"name": "n1"}, "spec": {}})

    def write(self, node: dict[str, object]) -> None:
        self.file.write_text(json.dumps(node))

    @property
    def now(self) -> NodeMetadata:
        return node_metadata(json.loads(self.file.read_text()))

    def due(self, wanted: Host, *, is_listed: bool = True) -> Change | None:
        step = NodeLabels("n1", labels_of(TOPOLOGIES["vip"], wanted), taints(wanted), 10)
        return step.diff(Facts({ClusterNodes(): {"n1": self.now} if is_listed else None}), frozenset())

    def up(self, wanted: Host, steps: int = 99, *, is_listed: bool = True) -> str:
        """Run `up` and return the plan's diff. It is killed after the given number of changes."""
        due = self.due(wanted, is_listed=is_listed)
        if due is None:
            return ""
        self.file.with_name("node.json.steps").write_text(str(steps))
        done = shell(self.command + due.script.replace(str(KUBECTL.path()), "kubectl"), "-eu")
        assert done.ok or steps < 99, done.errors
        return due.diff

    def by_hand(self) -> None:
        """Set a label and a taint as a user would."""
        node = json.loads(self.file.read_text())
        node["metadata"].setdefault("labels", {})["theirs"] = "x"
        node["spec"].setdefault("taints", []).append({"key": "theirs", "effect": "NoExecute"})
        self.write(node)


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


THEIRS = Taint("theirs", "", "NoExecute")


def test_labels_and_taints_follow_the_inventory_and_others_stay(node: Node) -> None:
    node.up(PLAIN)
    node.by_hand()
    before = node.now
    node.up(GPU)
    assert node.now.labels == {WORKER: "", "gpu": "true", "theirs": "x"}
    assert node.due(GPU) is None
    assert node.up(PLAIN) == "remove gpu\nremove gpu:NoSchedule"
    assert node.now == before
    assert node.due(PLAIN) is None


def test_a_run_planned_without_the_api_labels_a_new_node(node: Node) -> None:
    node.up(GPU, is_listed=False)
    assert node.due(GPU) is None


def test_a_run_planned_without_the_api_leaves_removals_to_the_next(node: Node) -> None:
    node.up(GPU)
    node.up(PLAIN, is_listed=False)
    assert node.up(PLAIN) == "remove gpu\nremove gpu:NoSchedule"


def test_role_labels_are_added_and_removed(node: Node) -> None:
    node.up(ALONE)
    before = node.now
    node.up(BOTH)
    assert (node.now.labels, node.now.taints) == ({WORKER: "", CONTROL_PLANE: ""}, frozenset())
    assert node.up(ALONE) == f"{CONTROL_PLANE}:NoSchedule\nremove {WORKER}"
    assert node.now == before


@pytest.mark.parametrize("steps", range(4))
def test_a_killed_run_is_completed_by_the_next(node: Node, steps: int) -> None:
    node.up(GPU)
    node.by_hand()
    other = replace(PLAIN, labels={"disk": "fast"}, taints=(Taint("disk", "", "NoExecute"),))
    node.up(other, steps)
    node.up(PLAIN)
    assert (node.now.labels, node.now.taints) == ({WORKER: "", "theirs": "x"}, {THEIRS})
    assert node.due(PLAIN) is None


def test_a_script_is_idempotent(node: Node) -> None:
    node.up(GPU)
    due = node.due(PLAIN)
    assert due is not None
    for _ in range(2):
        assert shell(node.command + due.script.replace(str(KUBECTL.path()), "kubectl"), "-eu").ok
    assert node.now.taints == frozenset()


def test_a_node_of_an_earlier_release_has_no_annotations(node: Node) -> None:
    """Only what an earlier release always set is removed; the owner of anything else is unknown."""
    taint = {"key": CONTROL_PLANE, "effect": "NoSchedule"}
    node.write({"metadata": {"name": "n1", "labels": {CONTROL_PLANE: "", "gpu": "true"}}, "spec": {"taints": [taint]}})
    node.by_hand()
    assert node.up(BOTH) == f"{WORKER}=\nremove {CONTROL_PLANE}:NoSchedule"
    assert node.now.labels == {CONTROL_PLANE: "", WORKER: "", "gpu": "true", "theirs": "x"}
    assert node.now.taints == {THEIRS}


def test_labels_of_an_earlier_release_are_known_after_one_run(node: Node) -> None:
    node.write({"metadata": {"name": "n1", "labels": {WORKER: "", "gpu": "true"}}, "spec": {}})
    gpu = replace(PLAIN, labels={"gpu": "true"})
    assert node.up(gpu) == "record which labels and taints belong to the inventory"
    node.up(PLAIN)
    assert node.now.labels == {WORKER: ""}
