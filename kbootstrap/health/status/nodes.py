"""The nodes of the inventory, compared with those of the API."""

from dataclasses import dataclass, field

from kbootstrap.components.node import kubelet
from kbootstrap.facts.kubernetes.nodes import ApiView
from kbootstrap.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class NodesState:
    """The names of nodes. Without a response of the API, none is `missing` or `foreign`."""

    missing: tuple[str, ...]
    """The nodes in the inventory that the API lacks."""
    foreign: tuple[str, ...]
    """The nodes in the API that are not nodes in the inventory."""
    open: tuple[str, ...] = field(repr=False)
    """The nodes that accept any pod, according to the inventory."""
    failure: str = ""
    """Why the API has not listed the nodes."""


def nodes_state(cluster: Cluster, api: ApiView | None, failure: str = "") -> NodesState:
    """Compare the inventory with the API's nodes."""
    declared = [host.name for host in cluster.nodes]
    registered = [node.name for node in api.nodes] if api else []
    return NodesState(
        missing=tuple(name for name in declared if name not in registered) if api else (),
        foreign=tuple(name for name in registered if name not in declared),
        open=tuple(node.name for node in cluster.nodes if not kubelet.taints(node)),
        failure=failure,
    )
