"""The CNI plugins are copies that upgrades update and that the pod network may replace. Run in the local shell."""

import hashlib
import subprocess
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.binaries import CNI_PLUGINS
from kbootstrap.components.node import cni_plugins
from kbootstrap.components.node.cni_plugins import CNI_BIN, LIST_COPIES, CniPlugin
from kbootstrap.facts.fact import Fact, Facts, group_by_class
from kbootstrap.facts.installed.binaries import checksum_path
from kbootstrap.operations.runner.baseline import managed_paths
from kbootstrap.steps.step import Change
from kbootstrap.transport.timeouts import scale_assignment

PLUGIN = CNI_BIN / "loopback"


def binary(build: str) -> bytes:
    return f'#!/bin/sh\n[ "$CNI_COMMAND" = VERSION ] # {build}\n'.encode()


def step(version: str = "1", build: str = "") -> CniPlugin:
    source = CNI_PLUGINS.current.with_name(version) / PLUGIN.name
    return CniPlugin(PLUGIN, source, hashlib.sha256(binary(version + build)).hexdigest())


@dataclass
class Node:
    """A directory that stands for a node's root."""

    root: Path

    def at(self, path: PurePosixPath) -> Path:
        return self.root / path.relative_to("/")

    def write(self, path: PurePosixPath, content: bytes, mode: int = 0o755) -> None:
        self.at(path).parent.mkdir(parents=True, exist_ok=True)
        self.at(path).write_bytes(content)
        self.at(path).chmod(mode)

    def run(self, script: str) -> bytes:
        script = script.replace(" /opt/", f" {self.root}/opt/").replace("</opt/", f"<{self.root}/opt/")
        script = script.replace("/var/lib/", f"{self.root}/var/lib/")
        return subprocess.run(["sh", "-c", script], capture_output=True, check=True).stdout

    def read(self, *facts: Fact) -> Facts:
        values = {}
        for group in group_by_class(facts):
            kind = type(group[0])
            output = self.run(f"{scale_assignment(0.05)}{kind.script(group)}")
            values |= kind.parse(group, output.replace(bytes(self.root), b""))
        return Facts(values)

    def up(self, version: str = "1", build: str = "") -> Change | None:
        wanted = step(version, build)
        change = wanted.diff(self.read(*wanted.needs()), frozenset())
        self.write(wanted.source, binary(version + build))
        self.write(checksum_path(wanted.source), wanted.sha256.encode())
        self.run(f"set -eu\n{change.script if change else ''}\nln -sfT {version} {CNI_PLUGINS.current}")
        return change

    def has_fault(self) -> bool:
        return str(PLUGIN) in str(list(cni_plugins.host_faults(self.read(*cni_plugins.FACTS))))


@pytest.fixture
def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    node.write(PLUGIN, binary("left by an earlier installation"))
    node.up()
    return node


def test_a_new_node_gets_a_copy_that_reset_finds(node: Node) -> None:
    assert node.at(PLUGIN).read_bytes() == binary("1")
    assert not node.at(PLUGIN).samefile(node.at(step().source))
    assert node.up() is None
    assert node.run(LIST_COPIES).decode().split() == [str(node.at(PLUGIN))]


def test_a_copy_follows_upgrades_rollbacks_and_other_builds(node: Node) -> None:
    for version, build in (("2", ""), ("1", ""), ("1", "published"), ("1", "")):
        node.up(version, build)
        assert node.at(PLUGIN).read_bytes() == binary(version + build)
        assert node.up(version, build) is None


def test_the_link_of_an_earlier_release_is_healthy_and_becomes_a_copy(node: Node) -> None:
    node.run(f"ln -sf {CNI_PLUGINS.path(PLUGIN.name)} {PLUGIN}")
    assert not node.has_fault()
    change = node.up()
    assert change is not None
    assert (change.disrupts, change.paths) == (False, {PLUGIN})
    assert not node.at(PLUGIN).is_symlink()


def test_a_replacement_belongs_to_the_pod_network(node: Node) -> None:
    node.write(PLUGIN, binary("Calico's"))
    assert (node.up(), node.up("2"), node.has_fault(), node.run(LIST_COPIES)) == (None, None, False, b"")
    assert managed_paths([step()]) == set()


@pytest.mark.parametrize("damage", ["rm", "truncate -s 0", "truncate -s 20", "chmod 644", "ln -sf nowhere"])
def test_a_broken_plugin_is_reported_and_repaired(node: Node, damage: str) -> None:
    node.run(f"{damage} {PLUGIN}")
    assert node.has_fault()
    node.up()
    assert not node.has_fault()
    assert node.at(PLUGIN).read_bytes() == binary("1")


def test_a_plugin_that_hangs_does_not_make_the_others_look_broken(node: Node) -> None:
    hung, *others = cni_plugins.PATHS
    node.write(hung, b"#!/bin/sh\nsleep 600\n")
    for path in others:
        node.write(path, binary("1"))
    facts = node.read(*cni_plugins.FACTS)
    assert [fact.path for fact in cni_plugins.FACTS if not facts[fact]] == [hung]
