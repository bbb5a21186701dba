"""A node gets a subnet of the current pod CIDR: its pods stop first, then it is re-registered."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.guards.registration import reregistered
from kbootstrap.kube.requests import ApiResponse
from tests.support.golden import contexts
from tests.support.guards.stage import Stage, expect_facts
from tests.support.guards.workload import CUT_OFF
from tests.support.responses import NO_RESPONSE, failed, listing, ok, printed, request_for

HOSTS = contexts.TOPOLOGIES["vip"].hosts
MOVING = {"pods": "10.200.0.0/16", "former_pods": ["10.244.0.0/16"]}
READ_NODE = request_for("/api/v1/nodes/w1")


def node(name: str, part: str) -> dict[str, object]:
    return {
        "metadata": {"name": name, "labels": {"disk": "fast"}},
        "spec": {"podCIDR": part},
        "status": {"addresses": []},
    }


def stage(*parts: str, ends: int = 0, flannel: object = None, **network: object) -> Stage:
    """Set up a cluster with w1 and nodes that have these subnets."""
    found = Stage(contexts.cluster(HOSTS, {"network": {**MOVING, **network}, "flannel": flannel or {}}))
    nodes = [node("w1", "10.244.3.0/24"), *(node(f"n{number}", part) for number, part in enumerate(parts))]
    expect_facts(found.hosts["cp1"], {ClusterNodes(): printed(listing(*nodes))})
    found.hosts["cp1"].expect(READ_NODE, printed(ok(nodes[0])))
    found.expect(".*systemctl stop flanneld.service kubelet.service.*", exit_code=ends, on="w1")
    found.expect(".*kubectl .* replace .*", on="cp1")
    return found


def test_it_gets_an_unused_subnet() -> None:
    found = stage("10.200.0.0/24", "10.244.1.0/24")
    with reregistered(found.ctx("w1")):
        assert "crictl" in found.ran["w1"][0]
        made = found.ran["cp1"][-1]
        assert '\\"podCIDR\\": \\"10.200.1.0/24\\"' in made
        assert '\\"disk\\": \\"fast\\"' in made


@pytest.mark.parametrize(("backend", "kept"), [("vxlan", True), ("host-gw", False)])
def test_routes_to_a_node_are_kept_only_with_tunnels(backend: str, kept: bool) -> None:
    found = stage(flannel={"backend": backend})
    with reregistered(found.ctx("w1")):
        assert ("kube-subnet-manager-" in found.ran["cp1"][-1]) == kept


def test_a_full_cidr_is_reported_before_any_change() -> None:
    found = stage("10.200.0.0/24", pods="10.200.0.0/24")
    with pytest.raises(CheckFailed, match=r"no free /\d+ subnet"), reregistered(found.ctx("w1")):
        raise AssertionError("the work was begun")
    assert "w1" not in found.ran


@pytest.mark.parametrize("response", [NO_RESPONSE, failed(429), CUT_OFF])
def test_no_subnet_is_free_while_the_nodes_are_unknown(response: ApiResponse) -> None:
    found = Stage(contexts.cluster(HOSTS, {"network": MOVING}))
    expect_facts(found.hosts["cp1"], {ClusterNodes(): printed(response)})
    found.hosts["cp1"].expect(READ_NODE, printed(ok(node("w1", "10.244.3.0/24"))))
    with pytest.raises(CheckFailed, match="did not list the nodes"), reregistered(found.ctx("w1")):
        raise AssertionError("the work was begun")
    assert "w1" not in found.ran


def test_a_node_whose_pods_do_not_stop_stays_registered() -> None:
    found = stage(ends=1)
    with pytest.raises(CommandFailed, match="did not stop"), reregistered(found.ctx("w1")):
        raise AssertionError("the work was begun")
    assert not any("replace" in command for command in found.ran["cp1"])


def test_subnets_do_not_overlap_those_of_another_size() -> None:
    found = stage("10.200.0.0/25", node_prefix=24)
    with reregistered(found.ctx("w1")):
        assert str(IPv4Network("10.200.1.0/24")) in found.ran["cp1"][-1]
