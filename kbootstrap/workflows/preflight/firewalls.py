"""Check that host firewalls allow the cluster's traffic."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.endpoint.keepalived import SYNC_PORT
from kbootstrap.components.endpoint.nginx import BALANCED_PORT
from kbootstrap.components.node.kubelet import PORT as KUBELET_PORT
from kbootstrap.components.registry import copies
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network import datagrams
from kbootstrap.facts.network.ufw import Packet, Ufw
from kbootstrap.facts.system.services import RunningServices
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.load_balancer import Lvs
from kbootstrap.model.sections.settings import Settings
from kbootstrap.workflows.preflight.finding import Finding
from kbootstrap.workflows.preflight.residents import VISITED

FIREWALLD = RunningServices(("firewalld.service",))
VRRP = str(datagrams.VRRP)
"""The IP protocol number of VRRP."""


def firewall_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `firewalls` needs."""
    return [Ufw(), FIREWALLD, VISITED]


def firewalls(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Finding]:
    """Report firewalld, and ufw rules that block cluster traffic. A host that is already in a cluster only gets a
    warning, because the traffic may be allowed by other means."""
    if facts[FIREWALLD]:
        yield Finding(
            host.name,
            "services",
            "filters packets with firewalld",
            "allow all ports between the hosts, and traffic from the pod and Service CIDRs",
            stops=False,
        )
    ufw = facts[Ufw()]
    refused = (
        [] if ufw is None else [(source, packet) for source, packet in needed(cluster, host) if not ufw.lets_in(packet)]
    )
    if refused:
        source, packet = refused[0]
        more = f" and {len(refused) - 1} more" if len(refused) > 1 else ""
        what = "VRRP" if packet.protocol == VRRP else f"{packet.protocol} port {packet.port}"
        senders = dict.fromkeys(str(packet.sender).removesuffix("/32") for _, packet in refused)
        yield Finding(
            host.name,
            "services",
            f"its firewall (ufw) blocks traffic that the cluster needs: {what} from {source}{more}",
            f"on the host: for from in {' '.join(senders)}; do ufw allow from $from; done",
            stops=not facts[VISITED],
        )


def needed(cluster: Cluster, host: Host) -> Iterator[tuple[str, Packet]]:
    """Yield the packets that must reach the host, with their senders (docs/preflight.md, "Ports")."""
    settings, traffic = cluster.settings, _Traffic(cluster.settings, cluster.lvs, cluster.vip_hosts)
    for peer in cluster.hosts:
        if peer != host:
            sender = IPv4Network(peer.address)
            for protocol, port in traffic.between(host, peer):
                yield peer.name, Packet(sender, protocol, port)
    if host.is_control_plane and host.is_node:
        yield "pods", Packet(settings.network.pods, "tcp", settings.endpoint.port)


@dataclass(frozen=True, slots=True)
class _Traffic:
    """The traffic between hosts. `holders` are the hosts that may hold a virtual IP."""

    settings: Settings
    lvs: Lvs | None
    holders: tuple[Host, ...]

    def between(self, host: Host, peer: Host) -> Iterator[tuple[str, int]]:
        """Yield the protocols and ports that `host` must accept from `peer`."""
        settings, lvs = self.settings, self.lvs
        if host.is_control_plane or host.is_load_balancer:
            yield "tcp", settings.endpoint.port
        if settings.registry.on and (host.is_control_plane or host.is_load_balancer):
            yield "tcp", settings.registry.port
        if settings.registry.on and host.is_control_plane and peer.is_control_plane:
            yield "tcp", copies.PORT
        if host.is_etcd and (peer.is_etcd or peer.is_control_plane):
            yield "tcp", etcd.CLIENT_PORT
        if host.is_etcd and peer.is_etcd:
            yield "tcp", etcd.PEER_PORT
        if host.is_node and peer.is_control_plane:
            yield "tcp", KUBELET_PORT
        if host.is_node and peer.is_node and settings.network.has_flannel and settings.flannel.backend == "vxlan":
            yield "udp", settings.flannel.port
        if host in self.holders and peer in self.holders:
            yield VRRP, 0
        if lvs and host.is_control_plane and peer.is_load_balancer:
            yield "tcp", BALANCED_PORT
        if lvs and lvs.connection_sync and host.is_load_balancer and peer.is_load_balancer:
            yield "udp", SYNC_PORT
