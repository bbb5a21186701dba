"""Consistency checks for MetalLB's address pools and BGP peers, and for the addresses that add-ons take from them."""

from collections.abc import Iterator
from ipaddress import IPv4Network
from itertools import islice
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import METALLB, address_pools, enabled_addons, settings_of
from kbootstrap.model.sections.address_pools import AddressPool, AddressRange
from kbootstrap.model.validation.network_checks import LIKELY_PREFIX, WIDEST_PREFIX
from kbootstrap.model.values.cidrs import unusable_reason
from kbootstrap.model.values.families import IpAddress, IpNetwork
from kbootstrap.model.yaml.document import Location

_METALLB = ("addons", METALLB)


def check_pools(cluster: Cluster) -> Iterator[Problem]:
    """Check that no pool has an address that is in use, and that its protocol can announce all of them."""
    taken = dict(_in_use(cluster))
    for name, pool in address_pools(cluster.settings.addons).items():
        for index, (text, span) in enumerate(zip(pool.addresses, pool.ranges, strict=True)):
            where = (*_METALLB, "pools", name, "addresses", index)
            if owners := [owner for other, owner in taken.items() if span.overlaps(other)]:
                more = f", and {len(owners) - 1} more" if len(owners) > 1 else ""
                yield Problem.at(
                    where, f"{text} overlaps {owners[0]}{more}", "list only addresses that nothing else uses"
                )
            elif problem := _cannot_announce(cluster, pool, span):
                yield Problem.at(where, f"{text} {problem[0]}", problem[1])
            elif pool.protocol == "layer2" and span.first.version == 4:
                yield from _check_reserved(where, cluster, span)
            taken.setdefault(span, f"{text} of the pool {name}")


def _check_reserved(where: Location, cluster: Cluster, span: AddressRange) -> Iterator[Problem]:
    """Warn about a network or broadcast address. Without `network.hosts`, assume the smallest plausible subnet.

    MetalLB's avoidBuggyIPs is no remedy: it skips .0 and .255, whatever the prefix length is.
    """
    listed = cluster.settings.network.hosts
    around = (IPv4Network((span.first, prefix), strict=False) for prefix in range(LIKELY_PREFIX, WIDEST_PREFIX - 1, -1))
    plausible = (
        network for network in around if span.last in network and any(node.address in network for node in cluster.nodes)
    )
    for subnet in listed or islice(plausible, 1):
        if reserved := span.reserved_in(subnet):
            hint = reserved[1] if listed else f"{reserved[1]}; if the subnet is larger, list it in network.hosts"
            yield Problem.at(where, f"MetalLB may assign {reserved[0]}", hint, warning=True)


def _in_use(cluster: Cluster) -> Iterator[tuple[AddressRange, str]]:
    network = cluster.settings.network
    single = {address: f"the address of {host.name}" for host in cluster.hosts for address in host.addresses}
    single |= dict.fromkeys(cluster.with_vips6(cluster.vips), "a VIP")
    single |= {peer.address: f"the peer {name}" for name, peer in getattr(_metallb(cluster), "peers", {}).items()}
    yield from ((AddressRange(address, address), f"{owner} ({address})") for address, owner in single.items())
    cidrs: dict[IpNetwork, str] = dict.fromkeys((*network.pod_cidrs, *network.former_pods), "the pod CIDR")
    cidrs |= dict.fromkeys((*network.service_cidrs, *network.former_services), "the Service CIDR")
    yield from ((AddressRange(cidr[0], cidr[-1]), f"{owner} {cidr}") for cidr, owner in cidrs.items())


def _cannot_announce(cluster: Cluster, pool: AddressPool, span: AddressRange) -> tuple[str, str | None] | None:
    """Return why the nodes cannot announce a range, and a hint."""
    network = cluster.settings.network
    if reason := unusable_reason(span.first) or unusable_reason(span.last):
        return f"cannot be used: {reason}", None
    if span.first.version == 6:
        if not network.is_dual_stack:
            return "is IPv6, and the cluster is not dual-stack", "see `kbootstrap manual network dual-stack`"
        frr = _metallb(cluster).values.get("frrk8s")
        if pool.protocol == "bgp" and not (isinstance(frr, dict) and frr.get("enabled")):
            return "is IPv6, which MetalLB's own BGP does not announce", "use FRR: `values: {frrk8s: {enabled: true}}`"
        return None
    subnets = network.hosts or {IPv4Network((node.address, WIDEST_PREFIX), strict=False) for node in cluster.nodes}
    if pool.protocol == "layer2" and not any(span.first in subnet and span.last in subnet for subnet in subnets):
        hint = "use `protocol: bgp`; if the nodes have an interface in that subnet, list it in network.hosts"
        return "is outside the nodes' subnet, where no client would ask them for it by ARP", hint
    return None


def check_peers(cluster: Cluster) -> Iterator[Problem]:
    """Check that BGP pools have a peer, and that each password belongs to a peer."""
    if (settings := _metallb(cluster)) is None:
        return
    for name, pool in settings.pools.items():
        if pool.protocol == "bgp" and not settings.peers:
            hint = "add `peers: {NAME: {address: …, asn: …, local_asn: …}}` beside `pools`"
            yield Problem.at(
                (*_METALLB, "pools", name, "protocol"), "there is no BGP peer to announce this pool to", hint
            )
    for name in settings.secrets.keys() - settings.peers.keys():
        yield Problem.at((*_METALLB, "secrets", name), "no entry of `peers` has this name")


def check_requested_addresses(cluster: Cluster) -> Iterator[Problem]:
    """Check that the address of each ingress controller is in a pool, and that no two have the same."""
    pools = address_pools(cluster.settings.addons).values()
    owners: dict[IpAddress, str] = {}
    for entry in enabled_addons(cluster.settings.addons):
        addresses, where = getattr(entry.settings, "address", None) or (), (*entry.location, "address")
        spans = [AddressRange(address, address) for address in addresses]
        if spans and not any(all(any(map(span.overlaps, pool.ranges)) for span in spans) for pool in pools):
            listed = ", ".join(map(str, addresses))
            hint = f"add it: addons: {{metallb: {{pools: {{ingress: {{addresses: [{listed}], auto_assign: false}}}}}}}}"
            yield Problem.at(where, f"no pool of the add-on metallb has {' and '.join(map(str, addresses))}", hint)
        for address in addresses:
            if (owner := owners.setdefault(address, entry.name)) != entry.name:
                yield Problem.at(where, f"{address} is already the address of {owner}")


def _metallb(cluster: Cluster) -> Any:  # noqa: ANN401 - the model of an add-on's settings is generated
    return settings_of(cluster.settings.addons, METALLB)
