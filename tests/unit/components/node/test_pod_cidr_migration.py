"""Pod CIDR migration of a node: nothing changes until its turn, and nothing of the former CIDR remains afterward."""

import json
from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.kube_controller_manager import kube_controller_manager
from kbootstrap.components.node.flannel import NETWORK_CONFIG
from kbootstrap.components.node.kube_proxy import CONFIG
from kbootstrap.components.node.pod_cidr_migration import ResumePods, leave_network, pod_cidr_migration
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.nodes import NodePodCidr
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from tests.support.golden import contexts

OLD, NEW = IPv4Network("10.244.0.0/16"), IPv4Network("10.200.0.0/16")
HOSTS = contexts.TOPOLOGIES["vip"].hosts
MOVING = contexts.cluster(HOSTS, {"network": {"pods": str(NEW), "former_pods": [str(OLD)]}})


def node(part: str | None) -> HostContext:
    place = contexts.ctx(MOVING, "w1")
    found = Facts({NodePodCidr("w1"): IPv4Network(part) if part else None})
    return replace(place, facts=place.facts.merged(found))


def ranges(steps: list[Step]) -> set[str]:
    """The cluster CIDRs in the configurations of flannel and kube-proxy."""
    files = {step.path: step.content.decode() for step in steps if isinstance(step, File)}
    proxy_cidrs = [line.split()[1] for line in files[CONFIG].splitlines() if line.startswith("clusterCIDR:")]
    return {json.loads(files[NETWORK_CONFIG])["Network"], *proxy_cidrs}


def usual(place: HostContext) -> list[Step]:
    return [step for name in ("kube-proxy", "flannel") for step in COMPONENTS[name].steps(place)]


@pytest.mark.parametrize(
    ("part", "now"),
    [("10.244.3.0/24", OLD), ("10.200.3.0/24", NEW), (str(OLD), OLD), ("10.1.0.0/24", NEW), (None, NEW)],
)
def test_a_node_keeps_its_cidr_until_it_is_migrated(part: str | None, now: IPv4Network) -> None:
    assert ranges(usual(node(part))) == {str(now)}
    assert bool(pod_cidr_migration(node(part))) == (now != NEW)


def test_a_migrated_node_uses_only_the_new_cidr() -> None:
    steps = pod_cidr_migration(node("10.244.3.0/24"))
    assert ranges(steps) == {str(NEW)}
    last = steps[-1]
    assert isinstance(last, ResumePods)
    assert last.serves(Facts())  # so that its pods go first, also where its services are down
    assert last.diff(Facts(), frozenset()).disrupts


@pytest.mark.parametrize(("former", "allocates"), [([], "true"), ([str(OLD)], "false")])
def test_controller_managers_tolerate_nodes_in_two_cidrs(former: list[str], allocates: str) -> None:
    of = contexts.cluster(HOSTS, {"network": {"pods": str(NEW), "former_pods": former}})
    units = [
        step.content.decode() for step in kube_controller_manager(contexts.ctx(of, "cp1")) if isinstance(step, File)
    ]
    assert f"--allocate-node-cidrs={allocates}" in "".join(units)


def test_another_pod_network_is_left_alone() -> None:
    ours = leave_network(MOVING, NEW)
    assert "flanneld.service" in ours
    assert "cni0" in ours
    others = leave_network(contexts.cluster(HOSTS, {"network": {"cni": "none"}}), NEW)
    assert "flannel" not in others
    assert "cni0" not in others
