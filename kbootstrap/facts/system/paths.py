"""Files, directories and symlinks: kind, owner, mode and content."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Literal, Self

from kbootstrap.facts.fact import Fact
from kbootstrap.facts.system import tar
from kbootstrap.shell import Script, sh

STATE_DIR = PurePosixPath("/var/lib/kbootstrap")
"""Where kbootstrap keeps its state on a host."""
KEPT_DATA = PurePosixPath("/var/backups/kbootstrap")
"""Has a directory for each run that has moved data out of kbootstrap's own directories."""
MARK = "Written by kbootstrap"
"""The words in the first comment of kbootstrap's own files."""

Kind = Literal["absent", "file", "directory", "link", "other"]


@dataclass(frozen=True, slots=True)
class PathStat:
    """The state of a path. `content` is that of the file or the symlink's target file; `target` is set for symlinks."""

    kind: Kind
    mode: int = 0
    owner: str = ""
    group: str = ""
    content: bytes = b""
    target: str = ""
    destination: PathStat | None = None
    """The directory or small file that a symlink resolves to, if any."""

    @property
    def followed(self) -> PathStat:
        """The state of the symlink's destination, or this state if there is none."""
        return self.destination or self

    @property
    def permissions(self) -> tuple[int, str, str]:
        """The mode, owner and group."""
        return self.mode, self.owner, self.group

    @property
    def exists(self) -> bool:
        return self.kind != "absent"


ABSENT = PathStat("absent")

_TAR = sh(
    t"tar --create --file=- --format=gnu --blocking-factor=1 --no-recursion --absolute-names --ignore-failed-read"
)
_KINDS: Mapping[bytes, Kind] = {tar.FILE: "file", tar.SYMLINK: "link", tar.DIRECTORY: "directory"}
_FOLLOWED_KIB = 1024
"""Links to larger files, such as those to binaries, are not followed."""


@dataclass(frozen=True, slots=True)
class PathState(Fact[PathStat]):
    """The state of `path`, including its content. Meant for configuration files, not large files."""

    path: PurePosixPath

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """Return a script that prints a tar archive of the existing paths, then one of their symlink targets."""
        names = [fact.path for fact in facts]
        links = sh(t"find -L {names} -maxdepth 0 -xtype l \\( -type d -o -type f -size -{_FOLLOWED_KIB}k \\) -print0")
        return sh(t"{_TAR} -- {names}\n{links} | {_TAR} --dereference --hard-dereference --null --files-from=-")

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, PathStat]:
        stats: dict[str, PathStat] = {}
        for member in tar.members(output):
            path = _absolute(member.name)
            stat = stats.get(_absolute(member.target), ABSENT) if member.kind == tar.HARD_LINK else _stat(member)
            link = stats.get(path)
            stats[path] = replace(link, content=stat.content, destination=stat) if link else stat
        return {fact: stats.get(str(fact.path), ABSENT) for fact in facts}


def _absolute(name: str) -> str:
    return "/" + name.strip("/")


def _stat(member: tar.TarEntry) -> PathStat:
    kind = _KINDS.get(member.kind, "other")
    return PathStat(kind, member.mode, member.owner, member.group, member.content, member.target)
