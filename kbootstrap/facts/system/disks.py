"""Free space on the file systems that hold given paths."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import Fact
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class FileSystem:
    """The file system that a path is on, or would be on."""

    mount: str
    """Empty when nothing could be read."""
    size_bytes: int
    free_bytes: int
    free_inodes: int | None
    """None if the file system has no inode limit."""
    read_only: bool
    occupied: bool
    """Whether the path exists and is not empty."""
    no_exec: bool = False
    """Whether the file system is mounted noexec."""
    inodes: int = 0


UNKNOWN = FileSystem("", 0, 0, None, False, False)


@dataclass(frozen=True, slots=True)
class DiskSpace(Fact[FileSystem]):
    """The free space on the file system that holds `path`, or would hold it."""

    path: PurePosixPath

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        paths = [fact.path for fact in facts]
        return sh(t"""\
find -H {paths} -maxdepth 0 ! -empty -printf 'occupied %p\\n'
set --
for path in {paths}; do
  while [ ! -e "$path" ]; do path=${{path%/*}}; path=${{path:-/}}; done
  set -- "$@" "$path"
done
df --block-size=1 --output=size,avail,itotal,iavail,target "$@"
awk '$4 ~ /^ro(,|$)/ {{ print "ro", $2 }} $4 ~ /(^|,)noexec(,|$)/ {{ print "noexec", $2 }}' /proc/self/mounts
""")

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, FileSystem]:
        lines = output.decode(errors="replace").splitlines()
        rows = [row for line in lines if len(row := line.split(None, 4)) == 5 and row[0].isdigit()]
        if len(rows) != len(facts):
            return dict.fromkeys(facts, UNKNOWN)
        return {
            fact: FileSystem(
                mount=mount,
                size_bytes=_number(size),
                free_bytes=_number(free),
                free_inodes=_number(free_inodes) if _number(inodes) else None,
                read_only=f"ro {mount}" in lines,
                occupied=f"occupied {fact.path}" in lines,
                no_exec=f"noexec {mount}" in lines,
                inodes=_number(inodes),
            )
            for fact, (size, free, inodes, free_inodes, mount) in zip(facts, rows, strict=True)
        }


def _number(text: str) -> int:
    return int(text) if text.isdigit() else 0
