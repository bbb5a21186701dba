"""Timeouts for opening SSH connections and for detecting dead ones, and the scaling of those in scripts."""

from dataclasses import dataclass
from functools import cache
from typing import Self

from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import Script, sh

_SCALE = "KBOOTSTRAP_SCALE"


@cache
def scaled(seconds: int) -> Script:
    """Return a shell expression for `seconds` multiplied by the host's timeout scale (set by `scale_assignment`)."""
    return sh(t"$(( ({seconds} * ${{{_SCALE}:-100}} + 99) / 100 ))")


def scale_assignment(scale: float) -> Script:
    """Return the shell line that sets the timeout scale. It must precede any `scaled` expression."""
    return sh(t"{_SCALE}={round(scale * 100)}\n")


@dataclass(frozen=True, slots=True)
class Timeouts:
    """SSH timeouts in seconds, and `scale`, a multiplier for slow hosts.

    No default is below ten seconds, because logging in to a host with a slow DNS resolver takes several seconds.
    """

    connect: float = 10.0
    """Timeout for the TCP connection."""
    auth: float = 30.0
    """Authentication timeout for each key offered."""
    channel: float = 15.0
    """Timeout for opening a channel to start a command or a tunnel."""
    keepalive: float = 10.0
    """Keepalive interval on an idle connection."""
    silence: float = 20.0
    """Time without a TCP acknowledgment after which a connection is dropped."""
    scale: float = 1.0
    """The inventory's multiplier for command timeouts, applied by callers. Above 1 for slow hosts."""

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        """Return the timeouts that a cluster's inventory sets."""
        settings = cluster.settings.timeouts
        return cls(connect=settings.connect_seconds, scale=settings.scale)

    def extended(self, seconds: float) -> float:
        """Return a timeout multiplied by `scale`, if that is above 1."""
        return seconds * max(1.0, self.scale)

    @property
    def handshake(self) -> float:
        """Timeout for the server's banner and the key exchange, which need the host's CPU, unlike the connection."""
        return self.extended(self.connect)
