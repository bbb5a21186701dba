"""Conversion of Ansible hostnames to valid host names."""

import re
from collections.abc import Mapping
from ipaddress import AddressValueError, IPv4Address

from kbootstrap.model.cluster import MAX_NODE_NAME

_INVALID = re.compile(r"[^a-z0-9]+")


def is_address(text: str) -> bool:
    """Whether this is an IPv4 address."""
    try:
        IPv4Address(text)
    except AddressValueError:
        return False
    return True


def host_names(names: Mapping[str, str]) -> dict[str, str]:
    """Derive a unique valid name from each host's name. A name keeps its domain, unless it is too long with it."""
    wanted = {host: _valid_name(name) for host, name in names.items()}
    used: set[str] = set()
    found = {}
    for host in sorted(names, key=lambda host: names[host] != wanted[host]):  # unchanged names take precedence
        label, number = wanted[host], 2
        while label in used:
            label, number = f"{_label(wanted[host][: MAX_NODE_NAME - 5])}-{number}", number + 1
        used.add(label)
        found[host] = label
    return {host: found[host] for host in names}


def _valid_name(name: str) -> str:
    parts = name.strip(".").split(".")
    if parts[-1].isdigit():  # such as an address
        return _label(name)
    full = ".".join(map(_label, parts))
    return full if len(full) <= MAX_NODE_NAME else _label(parts[0])


def _label(name: str) -> str:
    return _INVALID.sub("-", name.lower()).strip("-")[:MAX_NODE_NAME].strip("-") or "host"
