"""The traffic that a host's firewall must accept, derived from the table of ports."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, get_mixed_type_key, ip_network
from typing import Self

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.ports import IP_PROTOCOLS, Hosts, declared_ports
from kbootstrap.model.values.families import IpAddress, IpNetwork, collapse_networks

ANYWHERE = IPv4Network("0.0.0.0/0")
ANYWHERE6 = IPv6Network("::/0")

INPUT, PODS = "kbootstrap-input", "kbootstrap-pods"
"""The names of the iptables chains (ufw) or policies (firewalld) for traffic to the host, and forwarded traffic."""

_NODE_PORT_CLIENTS = Hosts("", lambda _, _host: True, pods=True, outside="listed")
"""Only matters in IPVS mode and for health check ports: other NodePort traffic is forwarded, and never filtered."""

_TEXT = re.compile(rf"({INPUT}|{PODS}): from (\S+)(?: to (\S+))?(?: protocol (tcp|udp|\d+))?(?: port (\d+(?:-\d+)?))?")


@dataclass(frozen=True, slots=True)
class Opening:
    """A firewall rule that accepts traffic. Empty fields match all packets of the IP family of `source`."""

    chain: str
    protocol: str
    ports: str
    """A number, or a range such as `30000-32767`."""
    source: IpNetwork
    destination: IpNetwork = ANYWHERE

    def __lt__(self, other: Self) -> bool:
        own, theirs = (
            (
                rule.chain,
                rule.protocol,
                rule.ports,
                get_mixed_type_key(rule.source),
                get_mixed_type_key(rule.destination),
            )
            for rule in (self, other)
        )
        return own < theirs

    def __str__(self) -> str:
        words = {"to": self.destination != ANYWHERE and self.destination, "protocol": self.protocol, "port": self.ports}
        return f"{self.chain}: from {self.source}" + "".join(f" {key} {value}" for key, value in words.items() if value)


def parse_openings(text: str) -> set[Opening]:
    """Parse openings, one on each line as `str` writes them. Other lines are skipped."""
    openings = set()
    for match in filter(None, map(_TEXT.fullmatch, text.splitlines())):
        chain, source, destination, protocol, ports = match.groups("")
        try:
            openings.add(Opening(chain, protocol, ports, ip_network(source), ip_network(destination or ANYWHERE)))
        except ValueError:
            continue
    return openings


def manages_firewall(cluster: Cluster, host: Host) -> bool:
    """Whether the inventory has kbootstrap open the cluster's ports in the host's firewall."""
    return cluster.settings_for(host).host.firewall == "manage"


def host_openings(cluster: Cluster, host: Host, *, outside: bool = True) -> frozenset[Opening]:
    """Return what the host must accept from the cluster's hosts and pods and, with `outside`, from other clients."""
    openings: set[Opening] = set()
    for protocol, ports, sources in _inbound(cluster, host):
        networks = [*_members(cluster, host, sources), *(_clients(cluster, host, sources) if outside else ())]
        openings.update(Opening(INPUT, protocol, ports, network) for network in networks)
    for pods in _pod_cidrs(cluster, host):
        openings.add(Opening(PODS, "", "", pods))
        if not cluster.settings.is_tunnelled:
            nodes = _networks(cluster.nodes)
            openings.update(Opening(PODS, "", "", cidr, pods) for cidr in nodes if cidr.version == pods.version)
        if cluster.settings.kube_proxy.mode == "ipvs":  # the addresses of Services are the host's own
            services = (*cluster.service_ranges, *cluster.settings.network.service_cidrs)
            openings.update(Opening(INPUT, "", "", pods, cidr) for cidr in services if cidr.version == pods.version)
    return frozenset(opening for opening in openings if opening.source.version == 4 or uses_ipv6(cluster))


def uses_ipv6(cluster: Cluster) -> bool:
    """Whether pods or VIPs have IPv6 addresses. Each port is then opened in both IP families."""
    return cluster.settings.network.is_dual_stack or bool(cluster.vips6)


def _inbound(cluster: Cluster, host: Host) -> Iterator[tuple[str, str, Hosts]]:
    for port in declared_ports(cluster.settings):
        if port.on.include(cluster, host):
            yield IP_PROTOCOLS.get(port.protocol, port.protocol), str(port.number or ""), port.sources
    if host.is_node:
        first, _, last = cluster.settings.network.node_ports.partition("-")
        ports = first if first == last else f"{first}-{last}"
        yield from ((protocol, ports, _NODE_PORT_CLIENTS) for protocol in ("tcp", "udp"))


def _members(cluster: Cluster, host: Host, sources: Hosts) -> Iterable[IpNetwork]:
    peers = (peer for peer in cluster.hosts if sources.include(cluster, peer) or (sources.pods and peer.is_node))
    return (*_networks(peers), *(_pod_cidrs(cluster, host) if sources.pods else ()))


def _clients(cluster: Cluster, host: Host, sources: Hosts) -> Iterable[IpNetwork]:
    listed = cluster.settings_for(host).host.firewall_clients or ()
    return {"nobody": (), "listed": listed, "anyone": (ANYWHERE, ANYWHERE6)}[sources.outside]


def _pod_cidrs(cluster: Cluster, host: Host) -> tuple[IpNetwork, ...]:
    network = cluster.settings.network
    return (*network.pod_cidrs, *network.former_pods) if host.is_node else ()


def _networks(hosts: Iterable[Host]) -> tuple[IpNetwork, ...]:
    return _collapse(tuple(address for host in hosts for address in (host.address, host.address6) if address))


@lru_cache(maxsize=32)
def _collapse(addresses: tuple[IpAddress, ...]) -> tuple[IpNetwork, ...]:
    """Return the fewest CIDRs that contain exactly these addresses, so that large clusters need few rules."""
    return collapse_networks([*map(ip_network, addresses)])
