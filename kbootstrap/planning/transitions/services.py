"""Changes of the Service CIDR and of the node port range: what the cluster uses, and what would break Services."""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network

from kbootstrap.components.cluster.service_cidrs import is_migrated
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.control_plane.kube_apiserver import FLAGS
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_fact, read_facts
from kbootstrap.facts.kubernetes.service_cidrs import DEFAULT, NodePorts, ServiceCidrState
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection

APISERVER_FLAGS = kube_apiserver.FLAGS
CIDR_FLAG = "service-cluster-ip-range"
SERVICES = ServiceCidrState()

MAX_LISTED_SERVICES = 10
"""The maximum number of blocking Services that a message lists."""

_RECREATE_HINT = (
    "restore this CIDR until these Services have new addresses. A cluster IP is immutable, so recreate the Service:"
    " `kubectl get service -n NAMESPACE NAME -o yaml | sed '/^  clusterIP/,/^  - /d' | kubectl replace --force -f -`"
)


FLAG = "service-node-port-range"


def service_cidrs(facts: Facts) -> Iterator[str]:
    """Yield the Service CIDR in the host's apiserver flags, and the default one recorded in the API."""
    yield from facts.get(APISERVER_FLAGS, {}).get(CIDR_FLAG, ())
    known = facts.get(SERVICES, None)
    yield from (cidr.cidr for cidr in (known.cidrs if known else ()) if cidr.name == DEFAULT and not cidr.terminating)


def with_owners(connection: Connection, facts: Facts) -> Facts:
    """Add the owners of the Service addresses to a host's facts, if a ServiceCIDR is terminating."""
    known = facts.get(SERVICES, None)
    if not (known and any(cidr.terminating for cidr in known.cidrs)):
        return facts
    return facts.merged(Facts({SERVICES: read_fact(connection, ServiceCidrState(with_owners=True)) or known}))


def stranded_services(cluster: Cluster, facts: Facts) -> Iterator[Problem]:
    """Report Services whose cluster IP is in a former Service CIDR that is no longer in the inventory."""
    known = facts.get(SERVICES, None)
    for old in known.cidrs if known else ():
        if known and old.terminating and (old.managed or old.name == DEFAULT):
            cidrs = [IPv4Network(cidr) for cidr in old.cidr.split(",") if ":" not in cidr]
            addresses = [address for address in known.owners if any(address in cidr for cidr in cidrs)]
            outside = [address for address in addresses if not any(address in cidr for cidr in cluster.service_ranges)]
            if outside:
                names = ", ".join(sorted(known.owners[address] for address in outside)[:MAX_LISTED_SERVICES])
                more = f" and {len(outside) - MAX_LISTED_SERVICES} more" if len(outside) > MAX_LISTED_SERVICES else ""
                yield Problem(f"network.former_services: {old.cidr} has Services: {names}{more}", hint=_RECREATE_HINT)


def require_dns_moved(cluster: Cluster, facts: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed until cluster DNS has its address in the new Service CIDR, which kubelets pass to pods."""
    known = [facts.get(SERVICES, None) for facts in facts.values()]
    if cluster.settings.network.former_services and not all(is_migrated(cluster, cidr) for cidr in known if cidr):
        raise PreflightFailed(
            f"the cluster's DNS has no address in {cluster.settings.network.services} yet",
            hint=Advice("{} assigns one; while a worker is down: {}", "up", "up --limit control-plane"),
        )


def warn_of_node_ports(
    cluster: Cluster, connections: Mapping[str, Connection], facts: Mapping[str, Facts], emit: Sink
) -> None:
    """Warn about Services with a node port outside `network.node_ports`, while an apiserver still has the old range.

    Such ports keep working but cannot be allocated again.
    """
    wanted = cluster.settings.network.node_ports
    former = [name for name, facts in facts.items() if facts.get(FLAGS, {}).get(FLAG, (wanted,)) != (wanted,)]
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
