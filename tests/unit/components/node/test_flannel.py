"""flannel's backends and MTU."""

import json
from dataclasses import replace
from typing import Any

import pytest

from kbootstrap.components.node import flannel
from kbootstrap.components.node.flannel_faults import _route_faults
from kbootstrap.components.shell.scripts import script_paths
from kbootstrap.facts.network.pod_network import Flannel
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.openings import host_openings
from kbootstrap.model.reference.ports import overlay_ports
from kbootstrap.model.sections import network
from kbootstrap.steps.file import File
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

VXLAN = {"Type": "vxlan", "VNI": 1, "Port": 8472}
WIREGUARD = {"Type": "wireguard", "ListenPort": 51820, "ListenPortV6": 51821}


def with_flannel(topology: str, **section: Any) -> Cluster:
    of = TOPOLOGIES[topology]
    return replace(of, settings=of.settings.model_copy(update={"flannel": network.Flannel(**section)}))


@pytest.mark.parametrize(
    ("topology", "backend", "wanted", "of_pods"),
    [
        ("vip", "vxlan", VXLAN | {"MTU": 1400}, "''"),
        ("dual-stack", "vxlan", VXLAN | {"MTU": 1380}, "''"),
        ("dual-stack", "wireguard", WIREGUARD | {"MTU": 1400}, "''"),
        ("vip", "host-gw", {"Type": "host-gw"}, "1400"),
    ],
)
def test_no_packet_between_nodes_exceeds_the_mtu(topology: str, backend: str, wanted: object, of_pods: str) -> None:
    steps = flannel.flannel(ctx(with_flannel(topology, backend=backend, mtu=1400), "w1"))
    files = {step.path: step.content.decode() for step in steps if isinstance(step, File)}
    assert json.loads(files[flannel.NETWORK_CONFIG])["Backend"] == wanted
    assert f"mtu={of_pods}\n" in files[script_paths(flannel.CNI_SCRIPT)[0]]


@pytest.mark.parametrize(("topology", "ports"), [("vip", {"51820"}), ("dual-stack", {"51820", "51821"})])
def test_wireguards_ports_replace_that_of_vxlan(topology: str, ports: set[str]) -> None:
    of = with_flannel(topology, backend="wireguard")
    assert {one.ports for one in host_openings(of, of.host("w1")) if one.protocol == "udp"} == {*ports, "30000-32767"}
    assert [port.number for port in overlay_ports(of)] == [51820]


@pytest.mark.parametrize(
    ("routes", "faults"),
    [
        ("10.244.0.0/16 dev flannel-wg scope link", []),
        ("10.244.0.0/24 dev cni0 proto kernel", ["no route to the pods of w1"]),
        (
            "10.244.0.0/16 dev flannel-wg scope link\n10.244.1.0/24 via 198.18.0.21 dev eth0",
            ["traffic to the pods of w1 bypasses WireGuard, and is not encrypted"],
        ),
    ],
)
def test_wireguards_route_is_checked(routes: str, faults: list[str], tmp_path: Any) -> None:
    fact = Flannel(tmp_path / "subnet.env", flannel.LINK, flannel.LINK6)
    tools = f"bridge() {{ :; }}\nip() {{ [ $2 != route ] || echo '{routes}'; }}\n"
    state = fact.value(shell(tools + fact.command).stdout)
    assert [fault.message for fault in _route_faults(state, {"10.244.1.0/24": "w1"}, "cp1")] == faults
