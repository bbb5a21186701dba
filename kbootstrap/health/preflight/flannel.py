"""Check that a node's interface carries flannel's MTU, and that no other WireGuard interface has flannel's port."""

from collections.abc import Iterator

from kbootstrap.components.node.flannel import WIREGUARD_LINKS
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.ports import Listeners
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host


def check_flannel(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report the settings of the section `flannel` that cannot work on a node."""
    settings, identity = cluster.settings, facts[Identity()]
    if not (host.is_node and settings.network.has_flannel):
        return
    mtu, own = settings.flannel.mtu, identity.interface_of(host.address)
    if mtu and own and mtu > own.mtu:
        message = f"flannel.mtu is {mtu}, but {own.name} has an MTU of {own.mtu}"
        yield Problem.of(host.name, "network-mtu", message, f"set flannel.mtu to {own.mtu} or less, or remove it")
    if settings.flannel.backend != "wireguard" or any(link.name in WIREGUARD_LINKS for link in identity.interfaces):
        return
    # The check of all ports skips sockets of the kernel, since flannel's own have no process either.
    taken = {listener.port for listener in facts[Listeners()] if (listener.protocol, listener.pid) == ("udp", 0)}
    for port in taken.intersection(settings.flannel.wireguard_ports[: len(settings.network.pod_cidrs)]):
        message = f"udp port {port}, needed for flannel's WireGuard, is in use by another tunnel"
        yield Problem.of(host.name, "services-port-taken", message, "choose another: flannel: {wireguard_port: …}")
