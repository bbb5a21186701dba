"""Consistency checks for the IPv6 entries of addresses and CIDRs."""

from collections.abc import Iterator
from ipaddress import IPv6Address, IPv6Network

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.values.cidrs import unusable_reason
from kbootstrap.model.yaml.document import Location

PREFIXES = {"pods": range(32, 105), "services": range(108, 125)}
"""Valid prefix lengths. A node gets 1/65536 of the pod CIDR, at least a /120. The controller-manager and kube-router
take Service CIDRs of at most 2^20 addresses."""

_EXAMPLES = {"pods": "fd00:10:244::/48", "services": "fd00:10:96::/108"}


def check_cidrs(cluster: Cluster) -> Iterator[Problem]:
    """Check that pods and Services have the same IP families, and that their IPv6 CIDRs are usable."""
    network, cidrs = cluster.settings.network, _cidrs(cluster)
    if not cidrs:
        return
    for key, prefixes in PREFIXES.items():
        where, cidr = ("network", key), cidrs.get(key)
        example = f"{key}: [{getattr(network, key)}, {_EXAMPLES[key]}]"
        if cidr is None:
            yield Problem.at(where, "dual stack needs an IPv6 CIDR for both pods and Services", f"such as {example}")
        elif reason := unusable_reason(cidr):
            yield Problem.at(where, f"{cidr} cannot be used: {reason}", f"such as {example}")
        elif cidr.prefixlen not in prefixes:
            yield Problem.at(where, f"{cidr} must be between /{prefixes[0]} and /{prefixes[-1]}", f"such as {example}")
        if getattr(network, f"former_{key}"):
            yield Problem.at(("network", f"former_{key}"), "the CIDRs of a dual-stack cluster cannot be migrated")
    if network.pods6 and network.services6 and network.pods6.overlaps(network.services6):
        message = f"the Service CIDR {network.services6} overlaps the pod CIDR {network.pods6}"
        yield Problem.at(("network", "services"), message, "use CIDRs that do not overlap")


def check_addresses(cluster: Cluster) -> Iterator[Problem]:
    """Check that IPv6 addresses are usable and unique, and that each host that needs one has one."""
    owners: dict[IPv6Address, Location] = {}
    for where, address in _addresses(cluster):
        if reason := unusable_reason(address):
            yield Problem.at(where, f"{address} cannot be used: {reason}")
        if (owner := owners.setdefault(address, where)) != where:
            yield Problem.at(where, f"{address} is already used by {'.'.join(map(str, owner))}")
        for key, cidr in _cidrs(cluster).items():
            if address in cidr:
                yield Problem.at(where, f"{address} is inside network.{key} {cidr}", f"give network.{key} another CIDR")
    needs = dict.fromkeys((host.name for host in cluster.vip_hosts if cluster.vips6), "it may hold an IPv6 VIP")
    needs |= dict.fromkeys((host.name for host in cluster.nodes if _cidrs(cluster)), "the pod network is dual-stack")
    for host in map(cluster.host, needs):
        if host.address6 is None:
            message = f"this host needs an IPv6 address: {needs[host.name]}"
            yield Problem.at(("hosts", host.name, "address"), message, f"write [{host.address}, ITS_IPV6_ADDRESS]")
    if cluster.lvs and cluster.settings.endpoint.vip6:
        message = "LVS forwards only IPv4 to the API"
        yield Problem.at(("cluster", "endpoint", "vip"), message, "remove the IPv6 VIP, or `load_balancer.lvs`")


def _cidrs(cluster: Cluster) -> dict[str, IPv6Network]:
    network = cluster.settings.network
    return {key: cidr for key, cidr in (("pods", network.pods6), ("services", network.services6)) if cidr}


def _addresses(cluster: Cluster) -> Iterator[tuple[Location, IPv6Address]]:
    yield from ((("hosts", host.name, "address"), host.address6) for host in cluster.hosts if host.address6)
    if vip := cluster.settings.endpoint.vip6:
        yield ("cluster", "endpoint", "vip"), vip
    instances = cluster.settings.load_balancer.instances.items()
    yield from (
        (("load_balancer", "instances", name, "vip"), instance.vip6) for name, instance in instances if instance.vip6
    )
