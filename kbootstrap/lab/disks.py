"""In-memory disks, so that hosts do not wait for each other's writes. Their data survives a host's power failure.

They are mounted outside the hosts, because a host's own mounts disappear with it.
"""

from pathlib import Path

from kbootstrap.lab.command import run

_SIZE = "1G"
"""The capacity of a disk, which uses only as much memory as is written. A lab's etcd holds about 200 MB."""


def attach(folder: Path) -> None:
    """Mount a disk on this empty directory, unless one is mounted."""
    if not folder.is_mount():
        run(["mount", "-t", "tmpfs", "-o", f"size={_SIZE},mode=0755", "kbootstrap-lab", str(folder)])


def detach(below: Path) -> None:
    """Erase and unmount the disks below a directory."""
    for folder in _mounted(below):
        # Hosts of other labs still have it mounted, which would keep its data in memory.
        run(["find", str(folder), "-xdev", "-mindepth", "1", "-delete"])
        run(["umount", str(folder)])


def _mounted(below: Path) -> list[Path]:
    places = (Path(line.split()[1]) for line in Path("/proc/self/mounts").read_text().splitlines())
    return [place for place in places if place.is_relative_to(below)]
