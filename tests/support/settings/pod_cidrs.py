"""A cluster that moves to another pod CIDR."""

from datetime import UTC, datetime
from ipaddress import IPv4Network

from kbootstrap.components.control_plane.kube_controller_manager import ALLOCATE_CIDRS_FLAG, FLAGS
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.nodes import ApiView, NodeState
from kbootstrap.model.cluster import Cluster
from tests.support.golden import contexts

OLD, NEW = "10.244.0.0/16", "10.200.0.0/16"
HOSTS = contexts.TOPOLOGIES["vip"].hosts


def made(**network: object) -> Cluster:
    return contexts.cluster(HOSTS, {"network": network})


def seen(*parts: str, cluster_cidr: str = NEW, allocates: bool = False) -> dict[str, Facts]:
    """Return the control-plane facts of a cluster whose nodes have these subnets."""
    nodes = tuple(
        NodeState(
            f"n{number}", datetime(2026, 6, 1, tzinfo=UTC), "1.36.4", "True", "", True, pod_cidr=IPv4Network(part)
        )
        for number, part in enumerate(parts, 1)
    )
    flags = {"cluster-cidr": (cluster_cidr,), ALLOCATE_CIDRS_FLAG: (str(allocates).lower(),)}
    return {name: Facts({FLAGS: flags, NODES: ApiView(nodes, ())}) for name in ("cp1", "cp2", "cp3")}
