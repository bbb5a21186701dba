"""Whether VXLAN and VRRP packets pass between hosts. Neither protocol has a handshake, so both ends take part."""

from dataclasses import dataclass
from ipaddress import IPv4Address

from kbootstrap.facts.fact import CommandFact
from kbootstrap.resources import source
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

UDP = 17
VRRP = 112

WAIT_SECONDS = 5
"""Timeout for a peer's first packet, including the time for its script to start. Scaled."""

_EXCHANGE = source(__package__, "datagrams.pl")


@dataclass(frozen=True, slots=True)
class Datagrams(CommandFact[frozenset[IPv4Address] | None]):
    """The `peers` whose test packets reach this host at `address`; None if the host could not listen for them.

    Gather this fact on all peers at the same time: each sends to the others while it listens.
    """

    concurrent = True

    protocol: int
    port: int
    address: IPv4Address
    peers: tuple[IPv4Address, ...]

    @property
    def command(self) -> Script:
        arguments = (self.protocol, self.port, self.address, *self.peers)
        return sh(t"perl -e {_EXCHANGE} {scaled(WAIT_SECONDS)} {arguments}")

    def value(self, output: bytes) -> frozenset[IPv4Address] | None:
        words = output.decode(errors="replace").split()
        return frozenset(map(IPv4Address, words[1:])) if words[:1] == ["heard"] else None
