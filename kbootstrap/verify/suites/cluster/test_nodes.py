"""The nodes and the cluster DNS, as reported by the API."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.components.cluster.node_labels import labels_of, node_metadata
from kbootstrap.components.node.kubelet import taints
from kbootstrap.facts.kubernetes.api import conditions
from kbootstrap.facts.kubernetes.nodes import CORDONED, PRESSURES, node_ips
from kbootstrap.facts.kubernetes.service_cidrs import MIGRATION_LABEL
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.values.families import comma_list
from kbootstrap.verify.support.kube import Kube, Object


@pytest.fixture(scope="module")
def nodes(api: Kube) -> dict[str, Object]:
    """All nodes by name."""
    return {node["metadata"]["name"]: node for node in api.items("/api/v1/nodes")}


def test_names(nodes: dict[str, Object], cluster: Cluster) -> None:
    """The nodes are the inventory's hosts."""
    assert set(nodes) == {host.name for host in cluster.nodes}, "nodes"


def test_ready(nodes: dict[str, Object], node: Host) -> None:
    """The node is ready, and under no pressure."""
    actual = _node(nodes, node)
    ready = conditions(actual).get("Ready", {"status": "unknown", "message": "kubelet has not reported its status yet"})
    state = "ready" if ready["status"] == "True" else f"{ready['status']}: {ready['message']}"
    assert state == "ready", f"on {node.name}: journalctl -u kubelet"
    pressures = {name for name in PRESSURES if conditions(actual).get(name, {}).get("status") == "True"}
    assert pressures == set(), "the node has these problem conditions"
    assert CORDONED not in actual["metadata"].get("annotations", {}), "a run has left the node cordoned: kbootstrap up"
    if actual["spec"].get("unschedulable"):
        pytest.skip(f"it is ready, but a user has cordoned it: kubectl uncordon {node.name}")


def test_version(nodes: dict[str, Object], node: Host, cluster: Cluster) -> None:
    """The node's kubelet version matches the inventory."""
    info = _node(nodes, node)["status"]["nodeInfo"]
    assert info["kubeletVersion"] == f"v{cluster.kubernetes}", "kubelet has the wrong version"
    if not layout_of(cluster).tool:
        assert info["containerRuntimeVersion"].partition(":")[0] == "containerd", (
            "the node has the wrong container runtime"
        )


def test_address(nodes: dict[str, Object], node: Host, cluster: Cluster) -> None:
    """The node has the host's address."""
    found = comma_list(node_ips(_node(nodes, node))) or "none"
    assert found == comma_list(cluster.node_addresses(node)), "logs and exec use this address"


@pytest.mark.usefixtures("own_cluster")
def test_labels(nodes: dict[str, Object], node: Host, cluster: Cluster) -> None:
    """The node has its labels, and none that were removed from the inventory."""
    wanted, actual = labels_of(cluster, node), node_metadata(_node(nodes, node))
    wrong = {
        name: actual.labels.get(name, "(none)") for name, value in wanted.items() if actual.labels.get(name) != value
    }
    assert wrong == {}, "labels are missing or different"
    assert actual.obsolete_labels(wanted) == [], "labels that the inventory no longer has: kbootstrap up"


@pytest.mark.usefixtures("own_cluster")
def test_taints(nodes: dict[str, Object], node: Host) -> None:
    """The node has its taints, and none that were removed from the inventory; other taints are ignored."""
    wanted, actual = taints(node), node_metadata(_node(nodes, node))
    assert {*map(str, wanted)} <= {*map(str, actual.taints)}, "taints are missing"
    assert actual.obsolete_taints(wanted) == [], "taints that the inventory no longer has: kbootstrap up"


def test_pod_ranges(nodes: dict[str, Object], cluster: Cluster) -> None:
    """Every node has its own pod CIDR."""
    cidrs = {name: node["spec"].get("podCIDR", "") for name, node in nodes.items()}
    without = {name for name, network in cidrs.items() if not network}
    is_undeclared = layout_of(cluster).tool and without == set(nodes)
    if is_undeclared or not cluster.settings.network.allocate_node_cidrs:
        pytest.skip("the pod network assigns addresses itself")
    assert without == set(), "nodes without a pod CIDR"
    assert len(set(cidrs.values())) == len(nodes), f"nodes share a pod CIDR: {cidrs}"
    pods = cluster.settings.network.pods
    outside = {name: network for name, network in cidrs.items() if not IPv4Network(network).subnet_of(pods)}
    assert outside == {}, f"these nodes' pod CIDRs are outside of {pods}"


def test_dns(api: Kube, cluster: Cluster) -> None:
    """The cluster DNS runs at its address and survives the loss of one host."""
    deployment = api.get("/apis/apps/v1/namespaces/kube-system/deployments/coredns")
    wanted, ready = deployment["spec"]["replicas"], deployment["status"].get("readyReplicas", 0)
    assert ready == wanted, "ready CoreDNS pods; kubectl -n kube-system describe deployment/coredns"
    if not layout_of(cluster).tool:  # kubespray's Service has another name and address
        service = api.get("/api/v1/namespaces/kube-system/services/kube-dns")
        assert service["spec"]["clusterIP"] == str(cluster.dns_addresses[0]), "pods use a different DNS address"
    former = {str(address) for address in cluster.dns_addresses[1:]}
    extra_services = (
        api.items("/api/v1/namespaces/kube-system/services", labelSelector=MIGRATION_LABEL) if former else []
    )
    served = {address for one in extra_services for address in one["spec"].get("externalIPs", ())}
    assert served == former, "former DNS addresses, which older pods still use: kbootstrap up"
    pods = api.items("/api/v1/namespaces/kube-system/pods", labelSelector="k8s-app=kube-dns")
    node_names = {pod["spec"].get("nodeName", "") for pod in pods if pod["status"]["phase"] == "Running"}
    assert len(node_names) >= min(2, wanted, len(cluster.nodes)), f"all CoreDNS pods are on {', '.join(node_names)}"


def _node(nodes: dict[str, Object], host: Host) -> Object:
    if host.name not in nodes:
        pytest.skip("there is no such node; another test reports it")
    return nodes[host.name]
