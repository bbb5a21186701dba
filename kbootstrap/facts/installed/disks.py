"""Which disk holds a daemon's data directory, and whether another disk could take it."""

from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

STAGE = ".kbootstrap-copy"
"""The subdirectory of the destination that holds the copy until it is complete."""


@dataclass(frozen=True, slots=True)
class Placement:
    """The state of a data directory, and of the disk that the inventory names for it."""

    disk: str | None = None
    """The mount point of the disk that holds the data; None for the default location."""
    is_available: bool = True
    """Whether the data is at the directory's path: its disk is mounted there, and no move is being finished."""
    has_daemon: bool = False
    has_unit: bool = False
    """Whether the unit that mounts the directory is installed."""
    file_system: str = ""
    """The type of the wanted disk's file system; empty if nothing is mounted there."""
    mounts_at_boot: bool = False
    is_occupied: bool = False
    """Whether the destination on the wanted disk has content."""
    is_linked: bool = False
    """Whether the destination on the wanted disk is the data directory itself."""


@dataclass(frozen=True, slots=True)
class DataPlacement(CommandFact[Placement]):
    """The placement of the data directory `path`. `record` is the file that names its disk (templates/disks)."""

    path: PurePosixPath
    record: PurePosixPath
    daemon_file: PurePosixPath
    unit_file: PurePosixPath
    wanted: str | None

    @property
    def command(self) -> Script:
        current = sh(t"""\
[ ! -e {self.daemon_file} ] || echo daemon
[ ! -e {self.unit_file} ] || echo unit
[ ! -e {self.record}.copied ] || echo unavailable
if [ -e {self.record} ] && read -r disk <{self.record} && [ -n "$disk" ]; then
  echo "disk $disk"
  [ {self.path} -ef "$disk/{self.record.name}" ] || echo unavailable
fi""")
        if self.wanted is None:
            return current
        return sh(t"""{current}
disk=$(realpath -m {self.wanted}); target=$disk/{self.record.name}
findmnt --noheadings --output FSTYPE --mountpoint "$disk" | sed 's/^/type /'
{{ findmnt --fstab --mountpoint "$disk" || systemctl is-enabled "$(systemd-escape --path --suffix=mount "$disk")"
}} >/dev/null && echo boot
! ls -A "$target" | grep -qvxF -e {STAGE} -e lost+found || echo occupied
[ ! {self.path} -ef "$target" ] || echo linked""")

    def value(self, output: bytes) -> Placement:
        fields = dict(line.partition(" ")[::2] for line in output.decode(errors="replace").splitlines())
        return Placement(
            disk=fields.get("disk"),
            is_available="unavailable" not in fields,
            has_daemon="daemon" in fields,
            has_unit="unit" in fields,
            file_system=fields.get("type", ""),
            mounts_at_boot="boot" in fields,
            is_occupied="occupied" in fields,
            is_linked="linked" in fields,
        )
