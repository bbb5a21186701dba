"""`kubelet`, `containerd` and `host` by group and by host."""

import pickle
from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory

INVENTORY = """\
apiVersion: kbootstrap/v1
cluster: {name: demo, kubernetes: 1.36.4}
kubelet: {config: {maxPods: 50, systemReserved: {cpu: 100m, memory: 1Gi}}}
host: {swap: allow, sysctls: {vm.swappiness: 10}}
containerd: {registries: {docker.io: {mirrors: [a.example.com], insecure: true}}}
groups:
  big:
    hosts: [w1, w2]
    kubelet: {config: {maxPods: 200, systemReserved: {memory: 4Gi}}}
    containerd: {registries: {docker.io: {mirrors: [b.example.com]}}}
  later:
    hosts: [w2]
    kubelet: {config: {maxPods: 210}}
    host: {swap: refuse}
  all:
    kubelet: {config: {maxPods: 60}}
hosts:
  cp1: {address: 10.0.0.1, roles: [control-plane]}
  w1: {address: 10.0.0.2, roles: [worker], kubelet: {config: {maxPods: 220}}, host: {sysctls: {fs.nr_open: 9}}}
  w2: {address: 10.0.0.3, roles: [worker]}
"""


def load(directory: Path, old: str = "", new: str = "") -> Cluster:
    assert old in INVENTORY
    (directory / "inventory.yml").write_text(INVENTORY.replace(old, new))
    return load_inventory(directory / "inventory.yml")


def only_problem(directory: Path, old: str, new: str) -> Problem:
    with pytest.raises(InvalidInput) as raised:
        load(directory, old, new)
    (problem,) = raised.value.problems
    return problem


def test_the_most_specific_value_wins(tmp_path: Path) -> None:
    cluster = pickle.loads(pickle.dumps(load(tmp_path)))
    cp1, w1, w2 = map(cluster.settings_for, cluster.hosts)
    assert [one.kubelet.config["maxPods"] for one in (cluster.settings, cp1, w1, w2)] == [50, 60, 220, 210]
    assert [one.host.swap for one in (cp1, w1, w2)] == ["allow", "allow", "refuse"]


def test_mappings_are_merged_and_lists_replaced(tmp_path: Path) -> None:
    cluster = load(tmp_path)
    w1 = cluster.settings_for(cluster.host("w1"))
    assert w1.kubelet.config["systemReserved"] == {"cpu": "100m", "memory": "4Gi"}
    assert w1.host.sysctls == {"vm.swappiness": "10", "fs.nr_open": "9"}
    registry = w1.containerd.registries["docker.io"]
    assert (registry.mirrors, registry.insecure) == (("https://b.example.com",), True)


@pytest.mark.parametrize(
    ("old", "new", "line", "message"),
    [
        ("memory: 4Gi", "memory: 4GB", 9, "groups.big.kubelet.config.systemReserved.memory: '4GB' is not"),
        ("cpu: 100m", "cpu: some", 3, "kubelet.config.systemReserved.cpu: 'some' is not"),
        ("maxPods: 220", "maxPods: many", 19, "hosts.w1.kubelet.config.maxPods: expected an integer"),
        ("fs.nr_open: 9", "fs.nr_open: on", 19, "hosts.w1.host.sysctls.fs.nr_open: the kernel"),
        ("swap: refuse", "max_clock_skew_seconds: 3", 14, "groups.later.host.max_clock_skew_seconds: this applies"),
        ("{config: {maxPods: 210}}", "{files: {a: absent}}", 13, "groups.later.kubelet.files.a: "),
        ("mirrors: [b.example.com]", "username: me", 10, "groups.big.containerd.registries.docker.io: a registry"),
        ("{docker.io: {mirrors: [b.example.com]}}}", "{}, default_runtime: a}", 10, "groups.big.containerd.default_"),
        ("{docker.io: {mirrors: [b.example.com]}}}", "{}, runtimes: {a: {}}}", 10, "groups.big.containerd.runtimes.a"),
        ("{config: {maxPods: 200,", "{extra_args: {hostname-override: w1}, config: {", 9, "groups.big.kubelet.extra"),
    ],
)
def test_an_error_is_reported_once_at_its_line(tmp_path: Path, old: str, new: str, line: int, message: str) -> None:
    problem = only_problem(tmp_path, old, new)
    assert (problem.line, problem.message[: len(message)]) == (line, message)


@pytest.mark.parametrize(
    ("new", "hint"),
    [
        ("kubelet: {max_pods: 3}", "it belongs at kubelet.config.maxPods"),
        ("kube_proxy: {}", "it applies to the whole cluster: set it at the top level"),
    ],
)
def test_hints_for_misplaced_keys(tmp_path: Path, new: str, hint: str) -> None:
    assert only_problem(tmp_path, "kubelet: {config: {maxPods: 210}}", new).hint == hint
