"""Facts that a host's package manager provides: installed packages, usable sources and pending updates."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.distros.catalogue import for_own_distro
from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.updates import Updates, parse_updates
from kbootstrap.shell import Script, joined, sh


@dataclass(frozen=True, slots=True)
class InstalledPackages(CommandFact[Mapping[str, str]]):
    """The versions of all fully installed packages, including held ones; empty without a package manager."""

    command = for_own_distro(lambda distro: distro.list_packages)

    def value(self, output: bytes) -> Mapping[str, str]:
        return dict(line.partition(" ")[::2] for line in output.decode(errors="replace").splitlines())


@dataclass(frozen=True, slots=True)
class SourcesReachable(CommandFact[bool]):
    """Whether the host's package sources respond to its package manager, which has the proxies and credentials.

    `environment` holds the environment variables for it.
    """

    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)

    @property
    def command(self) -> Script:
        exports = joined((sh(t"export {name}={value}\n") for name, value in self.environment), "")
        return exports + for_own_distro(lambda distro: distro.probe_sources)

    def value(self, output: bytes) -> bool:
        return bool(output.strip())


@dataclass(frozen=True, slots=True)
class PendingUpdates(CommandFact[Updates]):
    """The updates in the host's package lists, and the age of these lists. They are not refreshed."""

    concurrent = True
    command = for_own_distro(lambda distro: distro.pending_updates)

    def value(self, output: bytes) -> Updates:
        return parse_updates(output.decode(errors="replace"))
