"""Inventory values with one entry for each IP family: `10.0.0.1`, or `[10.0.0.1, fd00::1]`.

A section reads such a key with two fields. The first has the key's name and the IPv4 entry. The second has the key as
its `validation_alias`, and the IPv6 entry or None.
"""

from collections.abc import Callable, Collection, Iterable
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, collapse_addresses
from typing import Annotated, Any

from pydantic import BeforeValidator, WithJsonSchema
from pydantic.json_schema import SkipJsonSchema

from kbootstrap.model.values.fields import InvalidValue, client_network, ipv4_address, ipv4_network, split_commas

IpAddress = IPv4Address | IPv6Address
IpNetwork = IPv4Network | IPv6Network

_BOTH = "write one IPv4 entry, or [IPv4, IPv6] for dual stack"


def comma_list(values: Iterable[object]) -> str:
    """Return the entries of all IP families as Kubernetes' flags take them."""
    return ",".join(map(str, values))


def collapse_networks(cidrs: Collection[IpNetwork]) -> tuple[IpNetwork, ...]:
    """Return the fewest CIDRs that cover exactly these, IPv4 first."""
    return (
        *collapse_addresses(cidr for cidr in cidrs if isinstance(cidr, IPv4Network)),
        *collapse_addresses(cidr for cidr in cidrs if isinstance(cidr, IPv6Network)),
    )


def _entries(written: object) -> list[object]:
    """Return the IPv4 entry, and the IPv6 entry if there is one. Raises InvalidValue."""
    parts = split_commas(written)
    entries = list(parts) if isinstance(parts, list | tuple) else [parts]
    if isinstance(written, list) and not all(isinstance(entry, str) for entry in entries):
        raise InvalidValue("each entry must be a string", "quote an IPv6 entry that ends with a colon")
    is_ipv6 = [isinstance(entry, str) and entry.count(":") > 1 for entry in entries]
    if is_ipv6 == [True]:
        raise InvalidValue(f"{entries[0]!r} is IPv6, and clusters without IPv4 are not supported", _BOTH)
    if is_ipv6 == [True, False]:
        raise InvalidValue("IPv4 is the primary family, and comes first", f"write [{entries[1]}, {entries[0]}]")
    if is_ipv6 not in ([False], [False, True]):
        raise InvalidValue("this needs exactly one entry for each IP family in use", _BOTH)
    return entries


def _ipv6_address(text: str) -> IPv6Address:
    if "/" in text:
        raise InvalidValue(f"{text!r} is a CIDR, not an address", f"write {text.partition('/')[0]}")
    try:
        return IPv6Address(text.replace("%", " "))  # without a zone, which could be any text
    except ValueError:
        raise InvalidValue(f"{text!r} is not an IPv6 address", "such as fd00:10::11") from None


def _ipv6_network(text: str) -> IPv6Network:
    try:
        network = IPv6Network(text.replace("%", " ") if "/" in text else "", strict=False)
    except ValueError:
        raise InvalidValue(f"{text!r} is not an IPv6 CIDR", "such as fd00:10:244::/48") from None
    if network.network_address != IPv6Address(text.partition("/")[0]):
        raise InvalidValue(f"{text!r} is not a valid CIDR: it has host bits set", f"write {network}")
    return network


def _address_or_cidr(written: object) -> object:
    if not isinstance(written, str):
        return written
    if written.count(":") > 1:
        return _ipv6_network(written) if "/" in written else IPv6Network(_ipv6_address(written))
    return client_network(written)


def _first(parse: Callable[[object], object], written: object) -> object:
    return parse(_entries(written)[0])


def _second(parse: Callable[[str], object], written: object) -> object:
    return next((parse(str(entry)) for entry in _entries(written)[1:]), None)


def _schema(form: str) -> WithJsonSchema:
    both: dict[str, Any] = {"type": "array", "items": {"type": "string"}, "minItems": 1, "maxItems": 2}
    return WithJsonSchema({"anyOf": [{"type": "string", "format": form}, both]})


FirstAddress = Annotated[IPv4Address, BeforeValidator(partial(_first, ipv4_address)), _schema("ipv4")]
FirstCidr = Annotated[IPv4Network, BeforeValidator(partial(_first, ipv4_network)), _schema("ipv4network")]
SecondAddress = SkipJsonSchema[Annotated[IPv6Address | None, BeforeValidator(partial(_second, _ipv6_address))]]
SecondCidr = SkipJsonSchema[Annotated[IPv6Network | None, BeforeValidator(partial(_second, _ipv6_network))]]
Addresses = Annotated[
    tuple[IpAddress, ...],
    BeforeValidator(lambda written: filter(None, (_first(ipv4_address, written), _second(_ipv6_address, written)))),
    _schema("ipv4"),
]
"""Both entries in one field."""
AddressOrCidr = Annotated[IpNetwork, BeforeValidator(_address_or_cidr), WithJsonSchema({"type": "string"})]
"""A CIDR of either IP family. An address stands for itself alone."""
