"""Check a host's IPv6 address and routes, if the inventory uses them."""

from collections.abc import Iterator, Sequence
from typing import Any

from kbootstrap.components.endpoint.keepalived import interface_in_subnet
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import HostIdentity, Identity
from kbootstrap.model.cluster import Cluster, Host, holds_vip
from kbootstrap.shell import sh

HAS_DEFAULT_ROUTE = Succeeds(sh(t"ip -6 route show default | grep -q ."))

_ADVERTISED = sh(t"ip -6 route show default proto ra | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p'")
KEEPS_DEFAULT_ROUTE = Succeeds(
    sh(t"for link in $({_ADVERTISED}); do ! grep -qx 1 /proc/sys/net/ipv6/conf/$link/accept_ra || exit 1; done")
)
"""With accept_ra 1, the kernel drops advertised routes once forwarding is on (ip-sysctl). systemd-networkd and
NetworkManager set it to 0, and process the advertisements themselves."""


def ipv6_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_ipv6` needs in addition to the host's identity."""
    return (HAS_DEFAULT_ROUTE, KEEPS_DEFAULT_ROUTE) if host.is_node and cluster.settings.network.is_dual_stack else ()


def check_ipv6(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check that the host has its IPv6 address, can hold the IPv6 VIPs, and keeps its default route as a router."""
    if host.address6 is None:
        return
    for message, hint in _address_problems(cluster, host, facts[Identity()]):
        yield Problem.of(host.name, "network-ipv6-address", message, hint)
    if not facts.get(HAS_DEFAULT_ROUTE, True):
        message = "has no IPv6 default route: it cannot reach IPv6 Services, and its pods no outside IPv6 address"
        yield Problem.of(host.name, "network-ipv6-route", message, "add one to its network configuration", warning=True)
    if not facts.get(KEEPS_DEFAULT_ROUTE, True):
        yield Problem.of(
            host.name,
            "network-ipv6-route",
            "would lose its IPv6 default route, which comes from router advertisements, when it forwards pod traffic",
            f"on the host: for link in $({_ADVERTISED}); do echo net/ipv6/conf/$link/accept_ra=2; done"
            " >/etc/sysctl.d/50-accept-ra.conf; sysctl --system (with ifupdown, also set `accept_ra 2` there)",
        )


def _address_problems(cluster: Cluster, host: Host, identity: HostIdentity) -> Iterator[tuple[str, str]]:
    own = identity.interface_of(host.address)
    if own is None:  # `check_network` reports it
        return
    if host.address6 not in {address.ip for address in own.addresses6}:
        addresses = ", ".join(str(address.ip) for address in own.addresses6) or "none"
        yield (
            f"does not have its address {host.address6} on {own.name}, beside {host.address}; IPv6 there: {addresses}",
            "correct `address`, or configure the address on that interface",
        )
        return
    named = next((link for link in identity.interfaces if link.name == cluster.settings.keepalived.interface), None)
    for vip, vip6 in cluster.vips6.items() if holds_vip(cluster, host) else ():
        link = named or interface_in_subnet(identity, host, vip) or own
        if not any(vip6 in address.network and address.ip != vip6 for address in link.addresses6):
            yield (
                f"the VIP {vip6} is outside the IPv6 subnets of {link.name}, which would hold it",
                "choose a free address in that subnet as the VIP",
            )
