"""The traffic that a host's firewall must accept, derived from the table of ports."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, collapse_addresses

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.ports import IP_PROTOCOLS, Hosts, declared_ports

ANYWHERE = IPv4Network("0.0.0.0/0")

INPUT, PODS = "kbootstrap-input", "kbootstrap-pods"
"""The names of the iptables chains (ufw) or policies (firewalld) for traffic to the host, and forwarded traffic."""

_NODE_PORT_CLIENTS = Hosts("", lambda _, _host: True, pods=True, outside="listed")
"""Only matters in IPVS mode and for health check ports: other NodePort traffic is forwarded, and never filtered."""

_TEXT = re.compile(rf"({INPUT}|{PODS}): from (\S+)(?: to (\S+))?(?: protocol (tcp|udp|\d+))?(?: port (\d+(?:-\d+)?))?")


@dataclass(frozen=True, slots=True, order=True)
class Opening:
    """A firewall rule that accepts traffic. Empty fields match all packets."""

    chain: str
    protocol: str
    ports: str
    """A number, or a range such as `30000-32767`."""
    source: IPv4Network
    destination: IPv4Network = ANYWHERE

    def __str__(self) -> str:
        words = {"to": self.destination != ANYWHERE and self.destination, "protocol": self.protocol, "port": self.ports}
        return f"{self.chain}: from {self.source}" + "".join(f" {key} {value}" for key, value in words.items() if value)


def parse_openings(text: str) -> set[Opening]:
    """Parse openings, one on each line as `str` writes them. Other lines are skipped."""
    found = set()
    for match in filter(None, map(_TEXT.fullmatch, text.splitlines())):
        chain, source, destination, protocol, ports = match.groups("")
        try:
            found.add(Opening(chain, protocol, ports, IPv4Network(source), IPv4Network(destination or ANYWHERE)))
        except ValueError:
            continue
    return found


def manages_firewall(cluster: Cluster, host: Host) -> bool:
    """Whether the inventory has kbootstrap open the cluster's ports in the host's firewall."""
    return cluster.settings_for(host).host.firewall == "manage"


def host_openings(cluster: Cluster, host: Host, *, outside: bool = True) -> frozenset[Opening]:
    """Return what the host must accept from the cluster's hosts and pods and, with `outside`, from other clients."""
    found: set[Opening] = set()
    for protocol, ports, sources in _inbound(cluster, host):
        networks = [*_members(cluster, host, sources), *(_clients(cluster, host, sources) if outside else ())]
        found.update(Opening(INPUT, protocol, ports, network) for network in networks)
    for pods in _pod_cidrs(cluster, host):
        found.add(Opening(PODS, "", "", pods))
        if not cluster.settings.is_tunnelled:
            found.update(Opening(PODS, "", "", nodes, pods) for nodes in _networks(cluster.nodes))
        if cluster.settings.kube_proxy.mode == "ipvs":  # the addresses of Services are the host's own
            found.update(Opening(INPUT, "", "", pods, services) for services in cluster.service_ranges)
    return frozenset(found)


def _inbound(cluster: Cluster, host: Host) -> Iterator[tuple[str, str, Hosts]]:
    for port in declared_ports(cluster.settings):
        if port.on.include(cluster, host):
            yield IP_PROTOCOLS.get(port.protocol, port.protocol), str(port.number or ""), port.sources
    if host.is_node:
        first, _, last = cluster.settings.network.node_ports.partition("-")
        ports = first if first == last else f"{first}-{last}"
        yield from ((protocol, ports, _NODE_PORT_CLIENTS) for protocol in ("tcp", "udp"))


def _members(cluster: Cluster, host: Host, sources: Hosts) -> Iterable[IPv4Network]:
    peers = (peer for peer in cluster.hosts if sources.include(cluster, peer) or (sources.pods and peer.is_node))
    return (*_networks(peers), *(_pod_cidrs(cluster, host) if sources.pods else ()))


def _clients(cluster: Cluster, host: Host, sources: Hosts) -> Iterable[IPv4Network]:
    listed = cluster.settings_for(host).host.firewall_clients or ()
    return {"nobody": (), "listed": listed, "anyone": (ANYWHERE,)}[sources.outside]


def _pod_cidrs(cluster: Cluster, host: Host) -> tuple[IPv4Network, ...]:
    network = cluster.settings.network
    return (network.pods, *network.former_pods) if host.is_node else ()


def _networks(hosts: Iterable[Host]) -> tuple[IPv4Network, ...]:
    return _collapse(tuple(host.address for host in hosts))


@lru_cache(maxsize=32)
def _collapse(addresses: tuple[IPv4Address, ...]) -> tuple[IPv4Network, ...]:
    """Return the fewest CIDRs that contain exactly these addresses, so that large clusters need few rules."""
    return tuple(collapse_addresses(map(IPv4Network, addresses)))
