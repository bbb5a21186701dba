"""Additional container runtimes, containerd's drop-ins, and the default reservations of nodes."""

import subprocess
import tomllib
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

import pytest
from pydantic import ValidationError

from kbootstrap.components.cluster.node_labels import labels_of
from kbootstrap.components.cluster.runtime_classes import runtime_classes
from kbootstrap.components.context import HostContext
from kbootstrap.components.node.containerd import CONFIG, containerd
from kbootstrap.components.node.drop_ins import DropIns, TomlFile
from kbootstrap.components.node.markers import markers_of
from kbootstrap.components.node.reservations import MARKER, RESET_CPU_WEIGHT, cpu_weight, reservations
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import ClusterRemnants
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.health.preflight.software import check_runtimes, runtime_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.overrides import Override
from kbootstrap.model.sections.settings import Containerd, Settings
from kbootstrap.steps.unit import Unit
from tests.support.contracts.cached import program
from tests.support.golden.contexts import TOPOLOGIES, ctx

CRI = "io.containerd.cri.v1.runtime"
DROP_IN = PurePosixPath("/etc/containerd/conf.d/99-nvidia.toml")
RUNTIMES = {
    "crun": {"binary": "/bin/sh"},
    "gvisor": {"type": "io.containerd.absent.v1", "runtime_class": False},
    "kata": {"type": "io.containerd.kata.v2", "binary": "/etc", "config": {"pod_annotations": ['a"b']}},
}


def with_w1(**section: object) -> Cluster:
    """A cluster in which only w1 has this `containerd` section."""
    cluster = TOPOLOGIES["vip"]
    own = (Override(("hosts", "w1"), {"containerd": Containerd.model_validate(section)}),)
    return replace(cluster, hosts=(*cluster.hosts[:-1], replace(cluster.host("w1"), overrides=own)))


def config(context: HostContext) -> TomlFile:
    return next(step for step in containerd(context) if isinstance(step, TomlFile))


def with_drop_in(context: HostContext) -> HostContext:
    return replace(context, facts=context.facts.merged(Facts({DropIns(): {DROP_IN: None}})))


def test_only_the_hosts_of_a_runtime_get_it_and_its_pods() -> None:
    cluster = with_w1(runtimes=RUNTIMES)
    assert config(ctx(cluster, "cp1")) == config(ctx(TOPOLOGIES["vip"], "cp1"))
    classes = runtime_classes(cluster)
    assert [one["handler"] for one in classes] == ["crun", "kata"]
    selector = classes[0]["scheduling"]["nodeSelector"].items()
    assert [node.name for node in cluster.nodes if selector <= labels_of(cluster, node).items()] == ["w1"]


@pytest.mark.parametrize(("version", "plugin"), [(3, CRI), (2, "io.containerd.grpc.v1.cri")])
def test_containerd_merges_a_drop_in_key_by_key(tmp_path: Path, version: int, plugin: str) -> None:
    text = config(with_drop_in(ctx(with_w1(runtimes=RUNTIMES, default_runtime="crun"), "w1"))).content.decode()
    (tmp_path / "config").write_text(text.replace(str(DROP_IN.parent), str(tmp_path)))
    table = f"[plugins.'{plugin}'.containerd.runtimes.nvidia]\nruntime_type = 'io.containerd.runc.v2'\n"
    (tmp_path / DROP_IN.name).write_text(f"version = {version}\n{table}")
    command = [program("containerd"), "--config", tmp_path / "config", "config", "dump"]
    plugins = tomllib.loads(subprocess.run(command, capture_output=True, text=True, check=True).stdout)["plugins"]
    runtimes = plugins[CRI]["containerd"]["runtimes"]
    assert runtimes.keys() == {"runc", "nvidia", *RUNTIMES}
    assert plugins[CRI]["containerd"]["default_runtime_name"] == "crun"
    assert runtimes["runc"]["options"]["SystemdCgroup"] is True
    assert runtimes["crun"]["options"] == {"BinaryName": "/bin/sh", "SystemdCgroup": True}
    assert (runtimes["kata"]["runtime_path"], runtimes["kata"]["pod_annotations"]) == ("/etc", ['a"b'])
    assert plugins["io.containerd.cri.v1.images"]["registry"]["config_path"] == "/etc/containerd/certs.d"


def test_a_drop_in_restarts_containerd() -> None:
    (unit,) = (step for step in containerd(with_drop_in(ctx(with_w1(), "w1"))) if isinstance(step, Unit))
    assert DROP_IN in unit.inputs


@pytest.mark.parametrize(("content", "is_same"), [(b'a="x"', True), (b'a="y"', False), (b"[\xff", False)])
def test_a_reformatted_configuration_is_left_alone(content: bytes, is_same: bool) -> None:
    seen = Facts({PathState(CONFIG): PathStat("file", 0o644, "root", "root", content)})
    assert (TomlFile(CONFIG, b"# ours\na = 'x'\n").diff(seen, frozenset()) is None) == is_same


def test_preflight_names_missing_binaries_and_broken_drop_ins(tmp_path: Path) -> None:
    for name, content in {"empty.toml": b"", "broken.toml": b"[a\0", "other.txt": b"["}.items():
        (tmp_path / name).write_bytes(content)

    def run(command: str) -> subprocess.CompletedProcess[bytes]:
        script = command.replace(str(DROP_IN.parent), str(tmp_path))
        return subprocess.run(["sh", "-c", script], capture_output=True, check=False)

    cluster = with_w1(runtimes=RUNTIMES)
    host = cluster.host("w1")
    facts: dict[Any, object] = {fact: run(fact.command).returncode == 0 for fact in runtime_facts(cluster, host)}
    facts[DropIns()] = DropIns().value(run(DropIns().command).stdout)
    shim, directory, drop_in = (one.text for one in check_runtimes(cluster, host, Facts(facts)))
    assert "gvisor needs containerd-shim-absent-v1" in shim
    assert "kata needs /etc" in directory
    assert "broken.toml" in drop_in


@pytest.mark.parametrize(
    "runtimes",
    [
        {"runc": {"binary": "/bin/runc"}},
        {"a": {"binary": "crun"}},
        {"a": {"type": "runsc"}},
        {"a": {"options": {"BinaryName": "/bin/crun"}}},
        {"a": {"config": {"nested": {"key": 1}}}},
    ],
)
def test_invalid_runtimes(runtimes: object) -> None:
    with pytest.raises(ValidationError):
        Containerd.model_validate({"runtimes": runtimes})


def reserved(name: str, cpus: int, gib: float, *, is_new: bool = True, **kubelet: object) -> dict[str, str]:
    context = ctx(replace(TOPOLOGIES["vip"], settings=Settings.model_validate({"kubelet": kubelet})), name)
    identity = replace(context.facts[Identity()], cpus=cpus, memory_bytes=int(gib * 2**30))
    return reservations(replace(context, facts=Facts({Identity(): identity}), reserves=is_new))


@pytest.mark.parametrize(
    ("name", "cpus", "gib", "cpu", "memory"),
    [
        ("w1", 1, 0.93, "60m", "256Mi"),
        ("w1", 2, 3.79, "70m", "460Mi"),
        ("w1", 2, 4, "70m", "460Mi"),
        ("w1", 32, 125.6, "150m", "4842Mi"),
        ("cp1", 1, 1.9, "250m", "512Mi"),
        ("cp1", 4, 7.7, "330m", "1689Mi"),
    ],
)
def test_reservations_scale_with_the_host(name: str, cpus: int, gib: float, cpu: str, memory: str) -> None:
    assert reserved(name, cpus, gib) == {"cpu": cpu, "memory": memory}


def test_the_inventory_overrides_default_reservations() -> None:
    assert reserved("w1", 2, 4, config={"kubeReserved": {"cpu": "1"}}) == {"memory": "460Mi"}
    assert reserved("w1", 2, 4, config={"reservedMemory": [{"numaNode": 0}]}) == {"cpu": "70m"}
    assert reserved("w1", 2, 4, extra_args={"system_reserved": "cpu=1"}) == {}
    assert reserved("w1", 2, 4, reserve=False) == {}


@pytest.mark.parametrize(
    ("name", "is_new", "reserve", "is_raised"),
    [
        ("cp1", True, None, True),
        ("cp1", True, False, False),
        ("cp1", False, None, False),
        ("cp1", False, True, True),
        ("w1", True, None, False),
    ],
)
def test_the_cpu_weight_is_raised_where_the_control_plane_has_reservations(name, is_new, reserve, is_raised) -> None:
    settings = Settings.model_validate({"kubelet": {} if reserve is None else {"reserve": reserve}})
    steps = cpu_weight(replace(ctx(replace(TOPOLOGIES["vip"], settings=settings), name), reserves=is_new))
    assert (steps != [RESET_CPU_WEIGHT]) == is_raised


def test_an_older_cluster_reserves_only_on_request() -> None:
    assert reserved("w1", 2, 4, is_new=False) == {}
    assert reserved("w1", 2, 4, is_new=False, reserve=True) == reserved("w1", 2, 4)
    marked, bare = Facts({PathState(MARKER.path): PathStat("file")}), Facts({PathState(MARKER.path): ABSENT})
    assert not markers_of(TOPOLOGIES["vip"], {"cp1": bare, "w1": marked})
    assert MARKER in markers_of(TOPOLOGIES["vip"], {"cp1": bare, "cp2": marked})


def test_a_host_that_missed_the_removal_of_a_marker_does_not_bring_it_back() -> None:
    marked, bare = Facts({PathState(MARKER.path): PathStat("file")}), Facts({PathState(MARKER.path): ABSENT})
    installed = bare.merged(Facts({ClusterRemnants(): ("/var/lib/etcd/member",)}))
    assert not markers_of(TOPOLOGIES["vip"], {"cp1": marked, "cp2": installed, "cp3": installed})
    assert markers_of(TOPOLOGIES["vip"], {"cp1": marked, "cp2": marked, "cp3": installed}) == (MARKER,)
    assert markers_of(TOPOLOGIES["vip"], {"cp1": marked, "cp2": bare, "cp3": bare}) == (MARKER,)
