"""The flannel network in a node's kernel: its subnet, routes to other nodes, and the attached pods."""

import re
import sys
from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from ipaddress import IPv4Network, ip_network
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

CNI_RESULTS = PurePosixPath("/var/lib/cni/results")
"""libcni's cache: one line of JSON for each pod sandbox, with the arguments and the result of its network setup."""

_WORKING_ROUTES = """\
$2 == "dst" { forwarded[$1] = $3 }
$2 == "lladdr" && ($3 in forwarded) { resolved[$1] = $3 " " forwarded[$3] }
$2 == "via" { print (($5 != vxlan && $5 != vxlan6) || ($3 in resolved) ? "route" : "unresolved"), $1 }
$2 == "via" && $5 == vxlan && ($3 in resolved) { print "tunnel", $1, resolved[$3] }
$2 == "dev" && $3 ~ /^flannel-wg/ && $1 ~ "/" && $1 !~ /^fe80/ { print "wireguard", $1 }
"""
"""awk: a route over VXLAN works only with a neighbor entry for its gateway, and an FDB entry for that neighbor."""


def has_ipv6(subnet_file: PurePosixPath) -> Script:
    """Return a command that succeeds if flanneld has an IPv6 subnet for the node."""
    return sh(t"grep -q ^FLANNEL_IPV6_SUBNET= {subnet_file}")


@dataclass(frozen=True, slots=True)
class FlannelState:
    """The node's pod CIDR as flanneld wrote it, and the pod CIDRs that the node has a working route to."""

    subnet: IPv4Network | None
    routes: frozenset[str]
    wireguard: frozenset[str] = frozenset()
    """The CIDRs that are routed into WireGuard: one for all nodes, in each IP family."""
    unresolved: frozenset[str] = frozenset()
    """The pod CIDRs whose routes lack their neighbor or FDB entry."""
    tunnels: frozenset[str] = frozenset()
    """Where VXLAN sends the packets for each IPv4 pod CIDR, as "CIDR MAC ADDRESS"."""
    mac: str = ""
    """The MAC address of its VXLAN interface."""

    def behind_wireguard(self, cidrs: Collection[str]) -> set[str]:
        """Return those of the nodes' pod CIDRs that WireGuard's routes cover."""
        return {cidr for whole in self.wireguard for cidr in cidrs if _covers(whole, cidr)}


@cache  # every node has the same routes
def _covers(whole: str, cidr: str) -> bool:
    return ip_network(cidr)[0] in ip_network(whole)


@dataclass(frozen=True, slots=True)
class Flannel(CommandFact[FlannelState]):
    """A node's flannel subnet and its working routes to other nodes' pods, with or without VXLAN."""

    subnet_file: PurePosixPath
    vxlan_link: str
    vxlan_link6: str

    @property
    def command(self) -> Script:
        return sh(t"""\
sed -n 's|^FLANNEL_SUBNET=|subnet |p' {self.subnet_file}
read -r mac </sys/class/net/{self.vxlan_link}/address && echo "mac $mac"
tables() {{ bridge fdb show dev $2; ip $1 neigh show dev $2; ip $1 route show; }}
{{ tables -4 {self.vxlan_link}; ! {has_ipv6(self.subnet_file)} || tables -6 {self.vxlan_link6}; }} |
  awk -v vxlan={self.vxlan_link} -v vxlan6={self.vxlan_link6} {_WORKING_ROUTES}""")

    def value(self, output: bytes) -> FlannelState:
        text = output.decode(errors="replace")
        subnets, macs, *sets = (
            re.findall(f"(?m)^{kind} (.*)", text)
            for kind in ("subnet", "mac", "route", "wireguard", "unresolved", "tunnel")
        )
        try:
            subnet = IPv4Network(subnets[-1], strict=False)
        except IndexError, ValueError:
            subnet = None
        routes, wireguard, unresolved, tunnels = (frozenset(map(sys.intern, lines)) for lines in sets)
        return FlannelState(subnet, routes, wireguard, unresolved, tunnels, "".join(macs))


@dataclass(frozen=True, slots=True)
class FirstCniConfig(CommandFact[tuple[str, str]]):
    """The name of the CNI configuration that containerd uses, the first in `directory`; and its types and CIDRs.

    The rest of the file may have credentials.
    """

    directory: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"""\
cd {self.directory} && for file in *.conf *.conflist *.json; do
  [ ! -f "$file" ] || {{ printf '\\0%s\\0' "$file"; grep -aoE '"type" *: *"[a-z-]*"|"[0-9.]+/[0-9]+"' "./$file"; }}
done""")

    def value(self, output: bytes) -> tuple[str, str]:
        parts = output.decode(errors="replace").split("\0")
        return min(zip(parts[1::2], parts[2::2], strict=False), default=("", ""))


class Detachment(StrEnum):
    """How a running pod has lost its network."""

    ADDRESS = "address"
    """The pod's address is not in the node's pod CIDR."""
    LINK = "link"
    """The pod's veth is not attached to the bridge."""
    HOST_PORT = "hostPort"
    """The NAT rules for the pod's hostPorts are missing."""


@dataclass(frozen=True, slots=True)
class DetachedPod:
    """A pod sandbox whose network has to be set up again; `name` is NAMESPACE/NAME."""

    sandbox: str
    name: str
    reason: Detachment


_DETACHED = r"""
function after(key) {
  return match($0, key "[^\"]*") ? substr($0, RSTART + length(key), RLENGTH - length(key)) : ""
}
function has(list, word) { return index("\n" ENVIRON[list] "\n", "\n" word "\n") }
{
  netns = after("\"netns\":\""); sub(/.*\//, "", netns)
  if (!has("namespaces", netns)) next
  sandbox = after("\"containerId\":\""); reason = ""
  if (/"HostPort":[1-9]/ && !index(ENVIRON["rules"], sandbox)) reason = "hostPort"
  if (!has("ports", "veth" after("\"name\":\"veth"))) reason = "link"
  if (ENVIRON["gateway"] != "" && after("\"gateway\":\"") != ENVIRON["gateway"]) reason = "address"
  if (reason) print sandbox, after("\"K8S_POD_NAMESPACE\",\"") "/" after("\"K8S_POD_NAME\",\""), reason
}
"""
"""awk over CNI_RESULTS. Results without a network namespace are left over from before a boot."""


@dataclass(frozen=True, slots=True)
class DetachedPods(CommandFact[tuple[DetachedPod, ...]]):
    """The pods of a CNI `network` that have lost their connection to it."""

    network: str
    bridge: str
    subnet_file: PurePosixPath

    @property
    def command(self) -> Script:
        """A command that prints the detached pods. It checks twice: a pod being deleted briefly looks detached."""
        results = sh(t"{CNI_RESULTS}/{self.network}-*")
        return sh(t"""\
detached() {{
  set -- {results}
  [ -f "$1" ] || return 0
  rules=$(! grep -q '"HostPort":[1-9]' "$@" ||
    {{ iptables -w -t nat -S CNI-HOSTPORT-DNAT; nft list chain ip cni_hostport hostports; }}) \\
  gateway=$(sed -n 's|^FLANNEL_SUBNET=\\([0-9.]*\\)/.*|\\1|p' {self.subnet_file}) \\
  namespaces=$(ls /run/netns) ports=$(ls /sys/class/net/{self.bridge}/brif) awk {_DETACHED} "$@"
}}
first=$(detached)
[ -z "$first" ] || {{ sleep 2; detached | grep -xF "$first"; }}""")

    def value(self, output: bytes) -> tuple[DetachedPod, ...]:
        rows = (line.split() for line in output.decode(errors="replace").splitlines())
        return tuple(DetachedPod(row[0], row[1], Detachment(row[2])) for row in rows if len(row) == 3)
