"""Warnings about Services whose node port is outside the inventory's range."""

from collections.abc import Mapping

from kbootstrap.components.control_plane.kube_apiserver import FLAGS
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.node_ports import NodePorts
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection

FLAG = "service-node-port-range"


def warn_of_node_ports(
    cluster: Cluster, connections: Mapping[str, Connection], seen: Mapping[str, Facts], emit: Sink
) -> None:
    """Warn about Services with a node port outside `network.node_ports`, while an apiserver still has the old range.

    Such ports keep working but cannot be allocated again.
    """
    wanted = cluster.settings.network.node_ports
    former = [name for name, facts in seen.items() if facts.get(FLAGS, {}).get(FLAG, (wanted,)) != (wanted,)]
    if not former or FLAG in cluster.settings.kube_apiserver.extra_args:
        return
    first, last = map(int, wanted.split("-"))
    ports = read_facts(connections[former[0]], (NodePorts(),))[NodePorts()]
    if ports is None:
        text = f"the API did not list Services, so some may have ports outside of network.node_ports {wanted}"
        emit(Note(f"{text}: check with `kubectl get services --all-namespaces`", level="warning"))
        return
    outside = [f"{service} {port}" for port, service in sorted(ports.items()) if not first <= port <= last]
    if outside:
        text = f"Services have ports outside of network.node_ports {wanted}: {', '.join(outside)}"
        emit(Note(f"{text}. They keep them until they are recreated: change the ports first", level="warning"))
