"""Whether the network carries VXLAN between nodes, and VRRP between the hosts that may hold a VIP."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address

from kbootstrap.errors import KbootstrapError, Problem
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.network.datagrams import UDP, VRRP, Datagrams
from kbootstrap.health.preflight.peers import abbreviate
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.ports import overlay_ports
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

GROUP_SIZE = 32
"""The number of hosts that exchange packets with each other at the same time."""


@dataclass(frozen=True, slots=True)
class Traffic:
    """Packets that `hosts` must be able to send each other, and the remedy when they cannot."""

    name: str
    protocol: int
    port: int
    hosts: tuple[Host, ...]
    hint: str


def required_traffic(cluster: Cluster) -> Iterator[Traffic]:
    """Yield the non-TCP traffic that the network must carry between the hosts: UDP, such as VXLAN, and VRRP."""
    for port in overlay_ports(cluster):
        hint = f"allow UDP port {port.number} between all nodes, in host firewalls and security groups"
        if port.setting:
            section, _, key = port.setting.rpartition(".")
            hint += f"; where the network uses that port itself (VMware NSX), choose another: {section}: {{{key}: …}}"
        what = "VXLAN" if "VXLAN" in port.purpose else f"{port.component}'s"
        yield Traffic(f"{what} packets (UDP port {port.number})", UDP, port.number, cluster.nodes, hint)
    hint = (
        "allow IP protocol 112 between these hosts, or each takes the VIP; where the network has no VRRP (most clouds),"
        " use cluster: {endpoint: {mode: local}}, or the provider's load balancer as cluster: {endpoint: {address: …}}"
    )
    yield Traffic("VRRP packets (IP protocol 112)", VRRP, 0, cluster.vip_hosts, hint)


def lost_datagrams(cluster: Cluster, connections: Mapping[str, Connection]) -> Iterator[Problem]:
    """Send VXLAN and VRRP test packets between the connected hosts, and report each host that misses some."""
    for traffic in required_traffic(cluster):
        missed_by_host: dict[str, list[str]] = {}
        for group in groups([host for host in traffic.hosts if host.name in connections]):
            received = _exchange(traffic, group, connections)
            listening = [(host, senders) for host in group if (senders := received[host.name]) is not None]
            for host, senders in listening:
                missed = [peer.name for peer, _ in listening if peer != host and peer.address not in senders]
                missed_by_host.setdefault(host.name, []).extend(missed)
        for name, peers in missed_by_host.items():
            if peers:
                yield Problem.of(
                    name, "network-blocked", f"receives no {traffic.name} from {abbreviate(peers)}", traffic.hint
                )


def groups(hosts: Sequence[Host]) -> list[tuple[Host, ...]]:
    """Split the hosts into groups of at most GROUP_SIZE. The first host is in every group, which links them."""
    return [(hosts[0], *hosts[start : start + GROUP_SIZE - 1]) for start in range(1, len(hosts), GROUP_SIZE - 1)]


def _exchange(
    traffic: Traffic, group: Sequence[Host], connections: Mapping[str, Connection]
) -> dict[str, frozenset[IPv4Address] | None]:
    def listen(name: str, host: Host) -> frozenset[IPv4Address] | None:
        peers = tuple(peer.address for peer in group if peer != host)
        fact = Datagrams(traffic.protocol, traffic.port, host.address, peers)
        try:
            return read_facts(connections[name], [fact])[fact]
        except KbootstrapError:  # it may not have sent anything, which is not the network's fault
            return None

    return on_all({host.name: host for host in group}, listen, max_parallel=GROUP_SIZE)
