"""Special-purpose IP ranges, and allocation of free subnets."""

from collections.abc import Collection, Iterator
from ipaddress import IPv4Network, IPv6Network, ip_network

from kbootstrap.model.values.families import IpAddress, IpNetwork

_SPECIAL: dict[IpNetwork, str] = {
    IPv4Network("0.0.0.0/8"): "it means this machine itself",
    IPv4Network("127.0.0.0/8"): "it is a loopback address, the same on every machine",
    IPv4Network("169.254.0.0/16"): "it is link-local, not routed between machines",
    IPv4Network("224.0.0.0/4"): "it is multicast",
    IPv4Network("240.0.0.0/4"): "it is reserved",
    IPv6Network("::/8"): "it is loopback, IPv4-mapped or reserved",
    IPv6Network("fe80::/10"): "it is link-local, not routed between machines",
    IPv6Network("ff00::/8"): "it is multicast",
}


def unusable_reason(what: IpAddress | IpNetwork) -> str | None:
    """Return why an address or CIDR cannot be used between machines, or None if it can."""
    wanted = ip_network(what)
    return next((reason for special, reason in _SPECIAL.items() if special.overlaps(wanted)), None)


def free_subnets(whole: IPv4Network, prefix: int, taken: Collection[IPv4Network]) -> Iterator[IPv4Network]:
    """Yield the subnets of `whole` that overlap none of `taken`, lowest first."""
    return (part for part in whole.subnets(new_prefix=prefix) if not any(part.overlaps(other) for other in taken))
