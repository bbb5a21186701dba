"""The installed and running versions of the binaries that kbootstrap manages."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from kbootstrap.facts.fact import Single
from kbootstrap.model.versions import Version


@dataclass(frozen=True, slots=True)
class InUse:
    """The version that a binary's `current` symlink points to, and the running version (None if not running)."""

    linked: Version
    running: Version | None


@dataclass(frozen=True, slots=True)
class VersionsInUse(Single[Mapping[str, InUse]]):
    """The versions of the `programs` that are installed under `folder/PROGRAM/VERSION/PROGRAM`, by name."""

    folder: str
    programs: tuple[str, ...]

    @property
    def command(self) -> str:
        """The command. It queries only installed units, because systemd searches the disk for others."""
        return f"""\
units=
for program in {" ".join(self.programs)}; do
  [ ! -L "{self.folder}/$program/current" ] || units="$units $program.service"
done
[ -z "$units" ] || set -- $(systemctl show --property=MainPID --value $units 2>/dev/null)
for unit in $units; do
  echo "${{unit%.*}}" $(readlink "{self.folder}/${{unit%.*}}/current" "/proc/${{1:-0}}/exe") ''
  [ $# = 0 ] || shift
done"""

    def value(self, output: bytes) -> Mapping[str, InUse]:
        rows = (line.split(" ", 2) for line in output.decode(errors="replace").splitlines())
        found = {}
        for program, link, running in (row for row in rows if len(row) == 3):
            with suppress(ValueError):  # a symlink that kbootstrap did not create
                found[program] = InUse(Version.parse(link), _version_from_path(running))
        return found


def _version_from_path(program: str) -> Version | None:
    """Parse the version in a path like `/opt/kbootstrap/kubelet/1.36.4/kubelet`, which may end in ` (deleted)`."""
    with suppress(ValueError, IndexError):
        return Version.parse(program.split("/")[-2])
    return None
