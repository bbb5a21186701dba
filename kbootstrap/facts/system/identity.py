"""Basic facts about a host, gathered right after connecting and before any decision."""

import json
from dataclasses import dataclass
from functools import cache
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Interface

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script

KIB = 1024
_MEMORY = ("MemTotal:", "SwapTotal:")

_SCRIPT = Script("""\
. /etc/os-release
echo "os=$ID"
echo "os_like=${ID_LIKE:-}"
echo "os_version=${VERSION_ID:-}"
echo "codename=${VERSION_CODENAME:-}"
set -- $(uname -nrm)
echo "hostname=$1"
echo "kernel=$2"
echo "arch=$3"
read -r machine_id </etc/machine-id
echo "machine_id=$machine_id"
echo "cpus=$(nproc)"
while read -r name size _; do
  case $name in MemTotal: | SwapTotal:) echo "$name $size" ;; esac
done </proc/meminfo
echo "clock=$(date +%s.%N)"
[ ! -d /run/systemd/system ] || echo systemd=yes
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || echo cgroup=2
process=$$ ends=${SSH_CONNECTION:-}
while [ -z "$ends" ] && [ "${process:-0}" -gt 1 ]; do
  process=$(sed -n 's/^PPid:[[:space:]]*//p' /proc/$process/status)
  ends=$(tr '\\0' '\\n' </proc/$process/environ | sed -n 's/^SSH_CONNECTION=//p')
done 2>/dev/null
set -- $ends
echo "ssh_client=${1:-}"
echo "ssh_port=${4:-}"
! grep -qsE '^(deb |URIs:)' /etc/apt/sources.list /etc/apt/sources.list.d/* || echo sources=yes
for tool in tar cmp base64 sha256sum systemctl apt-get modprobe ip sysctl; do
  command -v $tool >/dev/null || echo "missing=$tool"
done
echo "addresses=$(ip -json address)"
echo "routes=$(ip -json route)"
""")


@dataclass(frozen=True, slots=True)
class Interface:
    """A network interface, its IPv4 addresses, its hardware address, and its global IPv6 addresses."""

    name: str
    mtu: int
    addresses: tuple[IPv4Interface, ...]
    mac: str = ""
    addresses6: tuple[IPv6Interface, ...] = ()


@dataclass(frozen=True, slots=True)
class Route:
    """A non-default route: a network and the interface that reaches it."""

    network: IPv4Network
    interface: str


@dataclass(frozen=True, slots=True)
class HostIdentity:
    """A host's operating system, hardware and network details."""

    os: str
    os_version: str
    codename: str
    arch: str
    kernel: str
    hostname: str
    machine_id: str
    cpus: int
    memory_bytes: int
    swap_bytes: int
    clock: float
    """Seconds since the epoch, by the host's own clock."""
    has_systemd: bool
    cgroup_version: int
    ssh_client: str
    """This SSH session's client address as the host sees it; empty if unknown. Read from sudo, which hides it."""
    ssh_port: int
    """The port that sshd listens on, which may differ from a forwarded port used to reach it; 0 if unknown."""
    has_package_sources: bool
    """Whether apt has any."""
    missing_tools: tuple[str, ...]
    interfaces: tuple[Interface, ...]
    routes: tuple[Route, ...] = ()
    os_like: tuple[str, ...] = ()
    """The distributions that `os` derives from."""

    def interface_of(self, address: IPv4Address) -> Interface | None:
        """Return the network interface that has this IP address, or None."""
        return next((link for link in self.interfaces if any(own.ip == address for own in link.addresses)), None)


@dataclass(frozen=True, slots=True)
class Identity(CommandFact[HostIdentity]):
    """The host's operating system, hardware, network and clock."""

    command = _SCRIPT

    def value(self, output: bytes) -> HostIdentity:
        lines = output.decode(errors="replace").splitlines()
        pairs = [line.partition("=")[::2] for line in lines]
        values = dict(pairs)
        memory = {line.split()[0]: int(line.split()[1]) * KIB for line in lines if line.startswith(_MEMORY)}
        return HostIdentity(
            os=values.get("os", ""),
            os_like=tuple(values.get("os_like", "").split()),
            os_version=values.get("os_version", ""),
            codename=values.get("codename", ""),
            arch=values.get("arch", ""),
            kernel=values.get("kernel", ""),
            hostname=values.get("hostname", ""),
            machine_id=values.get("machine_id", ""),
            cpus=int(values.get("cpus") or 0),
            memory_bytes=memory.get("MemTotal:", 0),
            swap_bytes=memory.get("SwapTotal:", 0),
            clock=float(values.get("clock") or 0),
            has_systemd=values.get("systemd") == "yes",
            cgroup_version=2 if values.get("cgroup") == "2" else 1,
            ssh_client=values.get("ssh_client", ""),
            ssh_port=int(values.get("ssh_port") or 0),
            has_package_sources=values.get("sources") == "yes",
            missing_tools=tuple(value for key, value in pairs if key == "missing"),
            interfaces=_interfaces(values.get("addresses") or "[]"),
            routes=tuple(
                _route(route["dst"], route["dev"])
                for route in json.loads(values.get("routes") or "[]")
                if route.get("dst") != "default" and "dev" in route
            ),
        )


@cache
def _route(network: str, interface: str) -> Route:
    """Build a Route. Cached: in a 1,000-node cluster, each node has the same 1,000 routes to pod CIDRs."""
    return Route(IPv4Network(network), interface)


def _interfaces(text: str) -> tuple[Interface, ...]:
    return tuple(
        Interface(
            name=link["ifname"],
            mtu=link.get("mtu", 0),
            addresses=tuple(
                IPv4Interface(f"{entry['local']}/{entry['prefixlen']}")
                for entry in link.get("addr_info", [])
                if entry.get("family", "inet") == "inet"
            ),
            mac=link.get("address", ""),
            addresses6=tuple(
                IPv6Interface(f"{entry['local']}/{entry['prefixlen']}")
                for entry in link.get("addr_info", [])
                if (entry.get("family"), entry.get("scope")) == ("inet6", "global") and not entry.get("dadfailed")
            ),
        )
        for link in json.loads(text)
        if "ifname" in link
    )
