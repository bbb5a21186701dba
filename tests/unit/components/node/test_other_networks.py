"""Other networks on a node: leftovers of another Kubernetes are moved aside, and Docker does not block pods."""

import json
import subprocess
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.other_networks import FORWARDING, allow_forwarding
from kbootstrap.shell import Script
from kbootstrap.steps.command import Command
from kbootstrap.steps.unit import Unit
from tests.support.golden.contexts import TOPOLOGIES, steps
from tests.support.local_host import due, make

[STEP] = [
    step
    for _, of_component in steps(TOPOLOGIES["vip"], "w1")
    for step in of_component
    if isinstance(step, Command) and "another pod network" in step.title
]


def here(directory: Path) -> Command:
    """The step, with its paths in a local directory."""

    def moved(script: str) -> Script:
        return Script(script.replace(str(CNI_CONFIG), str(directory)).replace("/var/lib/cni", f"{directory}-leases"))

    return replace(STEP, script=moved(STEP.script), unless=moved(STEP.unless))


def test_preceding_cni_configurations_are_moved_aside(tmp_path: Path) -> None:
    for name in ("05-cilium.conflist", "10-calico.conflist", "87-podman.conflist", "00-readme", "calico-kubeconfig"):
        (tmp_path / name).touch()
    make(here(tmp_path))
    assert {path.name for path in tmp_path.iterdir()} == {
        "05-cilium.conflist.before-kbootstrap",
        "10-calico.conflist.before-kbootstrap",
        "10-flannel.conflist",
        "87-podman.conflist",
        "00-readme",
        "calico-kubeconfig",
    }
    (tmp_path / "00-multus.conf").touch()  # added to a node that is there
    assert due(here(tmp_path)) is None


def test_addresses_of_deleted_pods_are_released(tmp_path: Path) -> None:
    leases = Path(f"{tmp_path}-leases/networks/cbr0")
    leases.mkdir(parents=True)
    make(here(tmp_path))
    assert not leases.exists()


def test_pods_wait_for_flannel_if_another_cni_is_configured(tmp_path: Path) -> None:
    """Podman's configuration comes after ours by name, and would be the only one until flannel has a subnet."""
    (tmp_path / "87-podman.conflist").touch()
    make(here(tmp_path))
    waiting = json.loads((tmp_path / "10-flannel.conflist").read_text())
    assert [plugin["type"] for plugin in waiting["plugins"]] == ["waits-for-flannel"]


def test_another_cni_is_cleaned_up_before_the_kubelet_starts() -> None:
    in_order = [step for _, of_component in steps(TOPOLOGIES["vip"], "w1") for step in of_component]
    kubelet = next(step for step in in_order if isinstance(step, Unit) and step.name == "kubelet.service")
    assert in_order.index(STEP) < in_order.index(kubelet)


IPTABLES = """\
#!/bin/sh
cd "${0%/*}" && command=$2 && shift 2
case $command in
-S) cat rules;;
-C) grep -qxe "-A $*" rules;;
-I) echo "-A $*" >>rules;;
esac
"""


@pytest.fixture
def forwarding(tmp_path: Path) -> Command:
    """The step that allows forwarding, with iptables rules kept in a file."""
    (tmp_path / "iptables").write_text(IPTABLES)
    (tmp_path / "iptables").chmod(0o755)
    step = allow_forwarding(IPv4Network("10.244.0.0/16"))

    def moved(script: str) -> Script:
        here = script.replace("iptables", f"{tmp_path}/iptables").replace("systemctl daemon-reload", ":")
        here = here.replace(str(FORWARDING), f"{tmp_path}/unit.d/forwarding.conf")
        return Script(here.replace(str(FORWARDING.parent), f"{tmp_path}/unit.d"))

    return replace(step, script=moved(step.script), unless=moved(step.unless))


def test_pod_traffic_is_allowed_if_docker_drops_forwarding(forwarding: Command, tmp_path: Path) -> None:
    rules = tmp_path / "rules"
    rules.write_text("-P FORWARD ACCEPT\n")
    assert due(forwarding) is None
    rules.write_text("-P FORWARD DROP\n")
    make(forwarding)
    accepted = rules.read_text()
    assert [line.split()[2:4] for line in accepted.splitlines()[1:]] == [
        ["-s", "10.244.0.0/16"],
        ["-d", "10.244.0.0/16"],
    ]
    assert due(forwarding) is None
    rules.write_text("-P FORWARD DROP\n")  # as after a boot, when only the unit is there
    [start] = [
        line for line in (tmp_path / "unit.d/forwarding.conf").read_text().splitlines() if "ExecStartPost" in line
    ]
    subprocess.run(["sh", "-c", start.partition("=+")[2]], check=True)
    assert rules.read_text() == accepted
