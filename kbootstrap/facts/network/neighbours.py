"""Detection of another machine on the network that uses an IP address."""

from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

PROBE_SECONDS = 0.1
"""How long to wait for an ARP reply; on a local network it takes a few milliseconds."""

DISCARD_PORT = 9
"""The discard port (RFC 863). It need not be open: sending to it makes the kernel resolve the address."""


@dataclass(frozen=True, slots=True)
class Neighbour(CommandFact[str | None]):
    """The MAC address of another machine that answers ARP for `address`, or None. Skipped if path `unless` exists."""

    concurrent = True

    address: IPv4Address
    unless: PurePosixPath

    @property
    def command(self) -> Script:
        probe = sh(t"bash -c 'echo >/dev/udp/{self.address}/{DISCARD_PORT}'; sleep {PROBE_SECONDS}")
        return sh(
            t'if [ ! -e {self.unless} ] && [ -z "$(ip -4 -o address show to {self.address})" ]; then\n'
            # The ARP cache may still hold a previous owner of the address.
            t"ip -4 neighbour flush to {self.address}; {probe}; ip -4 neighbour show to {self.address}\nfi"
        )

    def value(self, output: bytes) -> str | None:
        words = output.decode(errors="replace").split()
        if "lladdr" not in words or words[-1] in ("FAILED", "INCOMPLETE"):
            return None
        return words[words.index("lladdr") + 1]
