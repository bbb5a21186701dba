"""Which NodePorts are closed, whom Traefik believes, and what stays open."""

from ipaddress import IPv4Address

import pytest

from kbootstrap.components.cluster.additions import inventory_objects, pod_network
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.edge import bypasses, closed_ports, forwarders
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.settings.addons import objects
from tests.support.settings.applications import ADMIN, behind_traefik

NODE, BALANCER, NEIGHBOR, POD = "198.18.0.11", "198.18.0.91", "198.18.0.99", "10.244.7.2"
TUNNEL, BRIDGE = "10.244.7.0", "10.244.255.1"
ADDRESSES = (NODE, BALANCER, NEIGHBOR, POD, TUNNEL, BRIDGE, "10.245.0.0", "10.245.0.9")
WITH_ADDRESS = {"traefik": {"address": "198.18.0.200"}}


def test_the_ports_of_applications_and_of_their_controllers_are_closed() -> None:
    assert closed_ports(TOPOLOGIES["lvs-tunnel"]) == [30008, 30043, 30081]
    instances = {"traefik": {"instances": {"own": {"http_port": 30108, "https_port": 30143}}}}
    cluster = behind_traefik(addons=instances)
    assert closed_ports(cluster) == [30008, 30043]
    assert forwarders(cluster, "traefik-own") == [], "its NodePorts are open"


@pytest.mark.parametrize(
    ("settings", "strangers"),
    [
        ({}, {POD}),
        ({"network": {"pods": "10.245.0.0/16", "former_pods": ["10.244.0.0/16"]}}, {POD, "10.245.0.9"}),
        ({"addons": WITH_ADDRESS}, {POD, NEIGHBOR, "10.245.0.0", "10.245.0.9"}),
        ({"addons": WITH_ADDRESS, "network": {"cni": "cilium"}}, {NEIGHBOR, "10.245.0.0", "10.245.0.9"}),
        ({"network": {"cni": "none"}}, set()),
    ],
)
def test_traefik_believes_what_a_node_port_may_send(settings: dict[str, object], strangers: set[str]) -> None:
    trusted = forwarders(behind_traefik(**settings), "traefik")
    assert {one for one in ADDRESSES if not any(IPv4Address(one) in cidr for cidr in trusted)} == strangers


def test_the_longest_list_fits_into_an_argument() -> None:
    cluster = behind_traefik(network={"pods": "100.128.0.0/14", "node_prefix": 26})
    assert 4096 < len(",".join(map(str, forwarders(cluster, "traefik")))) < 2**17 - 100


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, []),
        ({"flannel": {"backend": "host-gw"}}, ["host-gw"]),
        ({"network": {"pods": "10.0.0.0/8"}}, ["takes pods"]),
        ({"network": {"cni": "cilium"}, "kube_proxy": {"mode": "none"}}, ["without kube-proxy", "takes pods"]),
    ],
)
def test_what_stays_open_is_named(settings: dict[str, object], words: list[str]) -> None:
    assert all(word in text for word, text in zip(words, bypasses(behind_traefik(**settings)), strict=True))


def pod_template(cluster: Cluster) -> object:
    return next(item["spec"]["template"] for item in objects("traefik", cluster) if item["kind"] == "Deployment")


def test_traefik_restarts_only_for_sources_that_can_reach_it() -> None:
    first, second, pods = (
        pod_template(behind_traefik(applications={"admin": ADMIN | {"allowed_sources": [source]}}))
        for source in ("192.0.2.0/24", "203.0.113.0/24", "10.244.3.0/24")
    )
    assert first == second != pods


def test_traefik_is_updated_before_nodes_leave_flannel() -> None:
    def early_kinds(former_cni: str | None) -> set[str]:
        here = ctx(behind_traefik(network={"cni": "cilium", "former_cni": former_cni}), "cp1")
        early = {key for step in pod_network(here) if isinstance(step, InventoryObjects) for key in step.separate}
        *_, main = inventory_objects(here)
        assert isinstance(main, InventoryObjects)
        assert early == main.separate
        return {key.kind for key in early}

    assert early_kinds("flannel") >= {"Deployment", "ConfigMap"}
    assert early_kinds(None) == set()
