"""The network of a lab: a bridge in its own network namespace, unaffected by this machine's firewall.

One veth pair connects the bridge to this machine, which has an address in the lab. Each container has a veth pair and
each virtual machine a tap, named after the host. Containers may have a second interface in a separate network.
"""

import json
import zlib
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from kbootstrap.errors import LabError
from kbootstrap.lab.command import run
from kbootstrap.lab.spec import LabSpec

BRIDGE = "_bridge"
SECOND_BRIDGE = "_bridge2"
"""The bridge for the hosts' second interfaces. This machine is not connected to it."""
_UPLINK = "_uplink"  # the underscore avoids collisions with host names

_DISABLE_NETFILTER = "for call in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -e $call ] || echo 0 >$call; done"
"""Disable bridge netfilter, which costs time for every packet and is enabled as soon as a host loads br_netfilter."""


def namespace_name(lab: str) -> str:
    """Return the name of the bridge's network namespace, which is also the name of this machine's interface to it."""
    return f"kbl-{lab}"


def mac_address(lab: str, host: str) -> str:
    """Return a stable, locally administered MAC address for a host."""
    digest = zlib.crc32(f"{lab}/{host}".encode())
    return "02:4b:" + digest.to_bytes(4, "big").hex(":")


def second_port(lab: str, host: str) -> str:
    """Return the bridge port name for a host's second interface: a hash, as the host name may use all 15 characters."""
    return f"_{zlib.crc32(f'{lab}/{host}/2'.encode()):08x}"


def create(spec: LabSpec) -> bool:
    """Create the lab's network unless it exists, recreating an incomplete one. Return whether it was created."""
    name = namespace_name(spec.name)
    address = f"{spec.control_machine}/{spec.subnet.prefixlen}"
    if any(link["ifname"] == name and _is_up_with(link, address) for link in _interfaces()):
        return False
    remove(spec.name)
    run(["ip", "netns", "add", name])
    run(["ip", "netns", "exec", name, "sh", "-c", _DISABLE_NETFILTER])
    # Fix the MAC address: otherwise the bridge uses that of one of its ports, which come and go.
    run(
        ["ip", "-netns", name, "-batch", "-"],
        stdin=f"link add {BRIDGE} address {mac_address(spec.name, BRIDGE)} type bridge forward_delay 0\n"
        f"link set {BRIDGE} up\n"
        f"link add {SECOND_BRIDGE} address {mac_address(spec.name, SECOND_BRIDGE)} type bridge forward_delay 0\n"
        f"link set {SECOND_BRIDGE} up\n",
    )
    run(
        ["ip", "-batch", "-"],
        stdin=f"link add {name} address {mac_address(spec.name, name)} type veth peer name {_UPLINK} netns {name}\n",
    )
    run(["ip", "-netns", name, "link", "set", _UPLINK, "master", BRIDGE, "up"])
    ipv6 = f"address add {address6} dev {name} nodad\n" if (address6 := spec.ipv6(spec.control_machine)) else ""
    run(["ip", "-batch", "-"], stdin=f"link set {name} up\n{ipv6}address add {address} dev {name}\n")
    return True


def _is_up_with(link: dict[str, Any], address: str) -> bool:
    return "LOWER_UP" in link["flags"] and any(
        f"{entry['local']}/{entry['prefixlen']}" == address for entry in link["addr_info"]
    )


def _interfaces() -> list[dict[str, Any]]:
    return list(json.loads(run(["ip", "-json", "-4", "address", "show"])))


def require_free(spec: LabSpec) -> None:
    """Raise `LabError` if another interface on this machine has an address in the lab's subnet."""
    for link in _interfaces():
        for entry in link["addr_info"]:
            taken = IPv4Network(f"{entry['local']}/{entry['prefixlen']}", strict=False)
            if link["ifname"] != namespace_name(spec.name) and taken.overlaps(spec.subnet):
                raise LabError(
                    f"the lab's subnet {spec.subnet} is in use on this machine's interface {link['ifname']}",
                    hint="choose another --subnet, or take down the lab that uses this one",
                )


def unplug(lab: str, host: str) -> None:
    """Disconnect a host from the lab's network immediately, by deleting its bridge ports."""
    for port in (host, second_port(lab, host)):
        run(["ip", "-netns", namespace_name(lab), "link", "del", port], check=False)


def remove(lab: str) -> None:
    """Remove the lab's network, even if it is incomplete."""
    run(["ip", "link", "del", namespace_name(lab)], check=False)
    run(["ip", "netns", "del", namespace_name(lab)], check=False)


def list_resources(lab: str) -> list[str]:
    """List the existing parts of the lab's network."""
    parts = {"interface": "/sys/class/net", "network namespace": "/run/netns"}
    return [
        f"{kind} {namespace_name(lab)}"
        for kind, directory in parts.items()
        if Path(directory, namespace_name(lab)).exists()
    ]
