"""The installed and running versions of the binaries on a host."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.model.versions import Version
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class BinaryVersions:
    """The version that a binary's `current` symlink points to, and the running version (None if not running)."""

    linked: Version
    running: Version | None


@dataclass(frozen=True, slots=True)
class VersionsInUse(CommandFact[Mapping[str, BinaryVersions]]):
    """The versions of the `binaries` that are installed under `directory/NAME/VERSION/NAME`, by name."""

    directory: str
    binaries: tuple[str, ...]

    @property
    def command(self) -> Script:
        """A command that prints the versions. It skips units that are not installed, to spare systemd a disk search."""
        return sh(t"""\
units=
for program in {self.binaries}; do
  [ ! -L "{self.directory}/$program/current" ] || units="$units $program.service"
done
[ -z "$units" ] || set -- $(systemctl show --property=MainPID --value $units 2>/dev/null)
for unit in $units; do
  echo "${{unit%.*}}" $(readlink "{self.directory}/${{unit%.*}}/current" "/proc/${{1:-0}}/exe") ''
  [ $# = 0 ] || shift
done""")

    def value(self, output: bytes) -> Mapping[str, BinaryVersions]:
        rows = (line.split(" ", 2) for line in output.decode(errors="replace").splitlines())
        versions = {}
        for program, link, running in (row for row in rows if len(row) == 3):
            with suppress(ValueError):  # a symlink that kbootstrap did not create
                versions[program] = BinaryVersions(Version.parse(link), _version_from_path(running))
        return versions


@dataclass(frozen=True, slots=True)
class ReportedVersion(CommandFact[Version | None]):
    """The version that a binary of another tool prints; None if it is not installed."""

    binary: str

    @property
    def command(self) -> Script:
        return sh(t"PATH=$PATH:/usr/local/sbin:/usr/local/bin:/opt/bin {self.binary} --version")

    def value(self, output: bytes) -> Version | None:
        return Version.search(output.decode(errors="replace"))


def _version_from_path(program: str) -> Version | None:
    """Parse the version in a path like `/opt/kbootstrap/kubelet/1.36.4/kubelet`, which may end in ` (deleted)`."""
    with suppress(ValueError, IndexError):
        return Version.parse(program.split("/")[-2])
    return None
