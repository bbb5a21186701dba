"""What directories contain, how large they are, and what is mounted below them."""

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.resources import plain_script
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

LIST_MOUNTS = plain_script(__package__, "mounts")
"""Defines the shell function `mounts_in PATH...`."""

_MEASURE_SECONDS = 5


@dataclass(frozen=True, slots=True)
class DirectoryEntries(CommandFact[tuple[str, ...]]):
    """The sorted names in a directory, or in the one that a link leads to; empty if it does not exist."""

    path: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"find -H {self.path} -mindepth 1 -maxdepth 1 -printf '%f\\0'")

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(sorted(filter(None, output.decode(errors="replace").split("\0"))))


def visible(names: Iterable[str]) -> list[str]:
    """Return the names that are not hidden."""
    return [name for name in names if not name.startswith(".")]


@dataclass(frozen=True, slots=True)
class DiskUsage(CommandFact[int | None]):
    """The bytes that a path occupies; None if it does not exist, or has too many files to count them quickly."""

    path: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"timeout {scaled(_MEASURE_SECONDS)} du -Hsxk {self.path}")

    def value(self, output: bytes) -> int | None:
        kib = output.partition(b"\t")[0]
        return int(kib) * 1024 if kib.isdigit() else None


@dataclass(frozen=True, slots=True)
class MountsIn(CommandFact[tuple[str, ...]]):
    """The mount points at or below these paths, as /proc/self/mounts spells them."""

    paths: tuple[PurePosixPath, ...]

    @property
    def command(self) -> Script:
        return sh(t"{LIST_MOUNTS}mounts_in {self.paths}")

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(dict.fromkeys(output.decode(errors="replace").split()))
