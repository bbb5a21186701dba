"""Connectivity from a host to other hosts: TCP ports and full-size packets."""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Literal

from kbootstrap.facts.fact import CommandFact
from kbootstrap.resources import source
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

CONNECT_SECONDS = 2
"""Timeout for a TCP handshake, which takes milliseconds between the hosts of one cluster. Scaled."""

MAX_PARALLEL = 64

PortState = Literal["open", "closed", "blocked"]
"""closed: the connection was refused, so packets do arrive. blocked: no response, or forwarding was rejected."""

_CONNECT = source(__package__, "connect.pl")

# For a host of the RHEL family before `up` has installed Perl. It takes two processes for each port.
_CONNECT_WITH_BASH = Script("""\
seconds=$1 at_once=$2; shift 2
printf '%s\\n' "$@" | xargs -r -n 1 -P "$at_once" timeout "$seconds" bash -c '
  error=$({ true <>"/dev/tcp/${0/://}"; } 2>&1) && echo "$0 open" && exit
  [[ $error != *refused* ]] || echo "$0 closed"'
""")


@dataclass(frozen=True, slots=True)
class PeerPort:
    """A TCP port of another host."""

    address: IPv4Address
    port: int

    def __str__(self) -> str:
        return f"{self.address}:{self.port}"


@dataclass(frozen=True, slots=True)
class PeerPorts(CommandFact[Mapping[PeerPort, PortState]]):
    """Whether each TCP port in `peers` is open, closed or blocked for this host. One process tries them all at once."""

    concurrent = True

    peers: tuple[PeerPort, ...]

    @property
    def command(self) -> Script:
        return sh(t"""\
set -- {scaled(CONNECT_SECONDS)} {MAX_PARALLEL} {self.peers}
perl -e {_CONNECT} "$@" || {{
{_CONNECT_WITH_BASH}}}""")

    def value(self, output: bytes) -> Mapping[PeerPort, PortState]:
        lines = set(output.decode(errors="replace").splitlines())
        return {
            peer: "open" if f"{peer} open" in lines else "closed" if f"{peer} closed" in lines else "blocked"
            for peer in self.peers
        }


IP_AND_ICMP_HEADERS = 28
"""Header bytes that `ping -s` does not count."""


@dataclass(frozen=True, slots=True)
class MtuResult:
    """The result of pinging a peer with a small packet and with an unfragmented packet of the interface's MTU."""

    small: bool
    """Whether the small packet got a reply."""
    large: bool


@dataclass(frozen=True, slots=True)
class MtuProbe(CommandFact[Mapping[IPv4Address, MtuResult]]):
    """Whether MTU-sized packets reach `peers` without fragmentation; empty if ping is not installed."""

    concurrent = True

    peers: tuple[IPv4Address, ...]

    @property
    def command(self) -> Script:
        """A command that pings each peer with a small packet, and one as large as the outgoing interface's MTU."""
        return sh(t"""\
command -v ping >/dev/null || exit 0
probe() {{
  device=$(ip -o route get "$1" | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p')
  size=$(( $(cat "/sys/class/net/$device/mtu") - {IP_AND_ICMP_HEADERS} ))
  small=no large=no
  ping -n -q -c 1 -W {scaled(1)} "$1" >/dev/null && small=yes
  ping -n -q -c 1 -W {scaled(1)} -M do -s "$size" "$1" >/dev/null && large=yes
  echo "$1 $small $large"
}}
for peer in {self.peers}; do probe "$peer" & done; wait""")

    def value(self, output: bytes) -> Mapping[IPv4Address, MtuResult]:
        rows = (line.split() for line in output.decode(errors="replace").splitlines())
        return {IPv4Address(row[0]): MtuResult(row[1] == "yes", row[2] == "yes") for row in rows if len(row) == 3}
