"""The state of the apiservers as seen by a host's API proxy."""

from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class Upstream:
    """An apiserver's state in a host's API proxy, with the reason for it and the time at which it began.

    `state` is "in" (gets traffic), "out" (in maintenance) or "unready".
    """

    address: str
    state: str
    reason: str
    since: str


@dataclass(frozen=True, slots=True)
class ProxyUpstreams(CommandFact[tuple[Upstream, ...]]):
    """The apiservers' states in the host's API proxy, from `kube-endpoint show`; empty if that is not installed."""

    binary: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"{self.binary} show")

    def value(self, output: bytes) -> tuple[Upstream, ...]:
        rows = (line.split("\t") for line in output.decode(errors="replace").splitlines())
        return tuple(Upstream(*row) for row in rows if len(row) == 4)
