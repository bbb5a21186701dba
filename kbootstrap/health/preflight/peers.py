"""Check connectivity and MTU between the hosts, and the speed of etcd's disks.

These checks take seconds, so only the `preflight` command runs them.
"""

from collections.abc import Collection, Iterator, Sequence
from ipaddress import IPv4Address
from typing import Any

from kbootstrap.components import disks
from kbootstrap.components.control_plane import etcd
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.reachability import MtuProbe, PeerPort, PeerPorts
from kbootstrap.facts.network.vrrp import VrrpAdverts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.latency import SyncLatency
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.model.reference.openings import manages_firewall
from kbootstrap.shell import sh

PINGED_PEERS = 3
"""The number of hosts that the MTU is tested against: the next ones in the inventory."""

MAX_SYNC_SECONDS = 0.010
"""In seconds. etcd's documentation (hardware, disks) recommends a lower 99th percentile for WAL syncs."""

SYNC_PERCENTILE = 0.96
"""The percentile used for the few samples, so that one outlier on a shared disk is not reported."""

MAX_LISTED = 5


def peer_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_peers` needs."""
    facts: list[Fact[Any]] = [_ports(cluster, host), MtuProbe(_pinged(cluster, host))]
    if host.is_etcd:
        facts.append(SyncLatency(disks.ETCD.location(cluster, host)))
    if host in cluster.vip_hosts:
        facts.append(VrrpAdverts(host.address))
    return [*facts, *_name_guards(cluster, host).values()]


def check_peers(cluster: Cluster, host: Host, facts: Facts, closed: Collection[str] = ()) -> Iterator[Problem]:
    """Report connectivity problems, conflicting VRRP routers and slow disks. `up` is yet to open the `closed` hosts."""
    yield from _connectivity(cluster, host, facts, closed)
    yield from _vrrp_conflicts(cluster, host, facts)
    if host.is_etcd:
        yield from _slow_disk(host, facts[SyncLatency(disks.ETCD.location(cluster, host))])


def _ports(cluster: Cluster, host: Host) -> PeerPorts:
    peers = cluster.peers(host)
    return PeerPorts(tuple(PeerPort(peer.address, port) for peer in peers for port in _ports_to(cluster, host, peer)))


def _ports_to(cluster: Cluster, host: Host, peer: Host) -> Iterator[int]:
    """Yield the ports that `host` will connect to on `peer`. One is enough to test connectivity."""
    if peer.is_control_plane:
        yield cluster.apiserver_port
    elif peer.is_node and (host.is_node or not manages_firewall(cluster, peer)):
        yield ports.KUBELET
    if host.is_etcd and peer.is_etcd:
        yield etcd.PEER_PORT
    elif host.is_control_plane and peer.is_etcd:
        yield etcd.CLIENT_PORT


def _pinged(cluster: Cluster, host: Host) -> tuple[IPv4Address, ...]:
    return tuple(peer.address for peer in cluster.peers(host)[:PINGED_PEERS])


def _connectivity(cluster: Cluster, host: Host, facts: Facts, closed: Collection[str]) -> Iterator[Problem]:
    """Report blocked ports, MTU mismatches and host names that do not resolve."""
    names = {peer.address: peer.name for peer in cluster.peers(host)}
    states = {peer: state for peer, state in facts[_ports(cluster, host)].items() if names[peer.address] not in closed}
    blocked = [f"{names[peer.address]}:{peer.port}" for peer, state in states.items() if state == "blocked"]
    if blocked:
        yield Problem.of(
            host.name,
            "network-blocked",
            f"gets no response from {abbreviate(blocked)}",
            "check that the host is up and that no firewall or security group drops packets between the two",
        )
    for address, packet in facts[MtuProbe(_pinged(cluster, host))].items():
        if packet.small and not packet.large:
            yield Problem.of(
                host.name,
                "network-mtu",
                f"small packets reach {names[address]}, but packets of the interface's full size (MTU) do not",
                "set the same MTU on all hosts' interfaces, no larger than the network between them supports",
            )
    unknown = [name for name, guard in _name_guards(cluster, host).items() if not facts[guard]]
    if unknown:
        yield Problem.of(
            host.name,
            "network-unresolved",
            f"cannot resolve {', '.join(unknown)}",
            "add the hosts to your DNS, or set host: {manage_hosts_file: true}",
            warning=True,
        )


def abbreviate(names: Sequence[str]) -> str:
    """Format the first few names and the number of remaining ones."""
    return ", ".join(names[:MAX_LISTED]) + (f" and {len(names) - MAX_LISTED} more" if len(names) > MAX_LISTED else "")


def _name_guards(cluster: Cluster, host: Host) -> dict[str, Succeeds]:
    if cluster.settings_for(host).host.manage_hosts_file:
        return {}
    return {peer.name: Succeeds(sh(t"getent ahostsv4 {peer.name}")) for peer in (*cluster.control_planes, host)}


def _vrrp_conflicts(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    if host not in cluster.vip_hosts:
        return
    own = {member.address for member in cluster.hosts}
    foreign = [advert for advert in facts[VrrpAdverts(host.address)] if advert.source not in own]
    used = {advert.router_id for advert in foreign} | set(cluster.router_ids)
    free = next((number for number in range(1, 256) if number not in used), "NUMBER")
    for vip, number in zip(cluster.vips, cluster.router_ids, strict=True):
        for source in sorted({advert.source for advert in foreign if advert.router_id == number}):
            yield Problem.of(
                host.name,
                "network-router-id",
                f"another machine ({source}) uses the VRRP router id {number}, which the VIP {vip} would use",
                f"set router_id: {free}, under keepalived or the VIP's entry in load_balancer.instances",
            )


def _slow_disk(host: Host, latencies: tuple[float, ...]) -> Iterator[Problem]:
    if not latencies:
        return
    slow = latencies[int(len(latencies) * SYNC_PERCENTILE)]
    if slow > MAX_SYNC_SECONDS:
        yield Problem.of(
            host.name,
            "disk-slow",
            f"a synced write on etcd's data disk takes up to {slow * 1000:.1f} ms;"
            f" etcd recommends {MAX_SYNC_SECONDS * 1000:.0f} ms",
            "name a faster disk (SSD or NVMe, no network file system) at host.disks.etcd, or expect leader changes",
            warning=True,
        )
