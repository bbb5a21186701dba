"""Address pools for Services of type LoadBalancer, and the BGP peers that they are announced to."""

from ipaddress import IPv4Network, ip_address, ip_network
from typing import Annotated, Literal, NamedTuple

from pydantic import AfterValidator, Field

from kbootstrap.model.values.families import IpAddress
from kbootstrap.model.values.fields import Address, InvalidValue, Port
from kbootstrap.model.values.section import Section

_FORMS = "an address, a CIDR such as 192.0.2.192/27, or a range such as 192.0.2.200-192.0.2.220"


class AddressRange(NamedTuple):
    """Consecutive addresses of one IP family."""

    first: IpAddress
    last: IpAddress

    @classmethod
    def parse(cls, text: str) -> AddressRange:
        """Parse an address, a CIDR or FIRST-LAST. Raises InvalidValue."""
        first, dash, last = text.replace("%", "?").partition("-")  # without an IPv6 zone, which could be any text
        try:
            if not dash:
                network = ip_network(first)
                return cls(network[0], network[-1])
            span = cls(ip_address(first.strip()), ip_address(last.strip()))
        except ValueError as error:
            reason = ": it has host bits set" if "host bits" in str(error) else ""
            raise InvalidValue(f"{text!r} is not an address range{reason}", _FORMS) from None
        if span.first.version != span.last.version or int(span.first) > int(span.last):
            raise InvalidValue(f"{text!r} does not go from a lower to a higher address of one IP family", _FORMS)
        return span

    def overlaps(self, other: AddressRange) -> bool:
        """Whether the ranges have an address in common."""
        same_family = self.first.version == other.first.version
        return same_family and int(self.first) <= int(other.last) and int(other.first) <= int(self.last)

    def reserved_in(self, subnet: IPv4Network) -> tuple[str, str] | None:
        """Describe the subnet's network or broadcast address if the range has it, with a hint; otherwise None."""
        ends = {subnet[0]: "network", subnet[-1]: "broadcast"} if subnet.num_addresses > 2 else {}  # not /31 or /32
        reserved = [
            f"the {kind} address {address}"
            for address, kind in ends.items()
            if self.overlaps(AddressRange(address, address))
        ]
        if not reserved:
            return None
        first, last = max(int(self.first), int(subnet[1])), min(int(self.last), int(subnet[-2]))
        hint = f"write {ip_address(first)}-{ip_address(last)}" if first <= last else "choose another address"
        return f"{' and '.join(reserved)} of {subnet}, which clients cannot connect to", hint

    def __str__(self) -> str:
        return f"{self.first}-{self.last}"


def _address_range(text: str) -> str:
    AddressRange.parse(text)
    return text


class AddressPool(Section):
    """Addresses for Services of type LoadBalancer."""

    addresses: tuple[Annotated[str, AfterValidator(_address_range)], ...] = Field(
        min_length=1, description="unused addresses, CIDRs or ranges (FIRST-LAST), of either IP family"
    )
    protocol: Literal["layer2", "bgp"] = Field(
        "layer2", description="layer2: one node answers ARP and NDP, in the nodes' subnet; bgp: announced to `peers`"
    )
    auto_assign: bool = Field(True, description="false: only Services that ask for this pool or an address get one")

    @property
    def ranges(self) -> tuple[AddressRange, ...]:
        """The parsed `addresses`."""
        return tuple(map(AddressRange.parse, self.addresses))


_Asn = Annotated[int, Field(ge=1, le=2**32 - 2)]


class BgpPeer(Section):
    """A router that each node has a BGP session with."""

    address: Address = Field(description="the router's address")
    asn: _Asn = Field(description="the router's AS number")
    local_asn: _Asn = Field(description="the nodes' AS number")
    port: Port = Field(179, description="the router's TCP port")
    hold_seconds: Annotated[int, Field(ge=3, le=65535)] = Field(
        9, description="BGP hold time: how long the router keeps sending traffic to a dead node"
    )
