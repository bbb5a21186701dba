"""The only way to delete a directory on a host, apart from the scratch directories of one run.

What kbootstrap cannot make again is a loss, which the plan names with its path. Each script fails, before it touches
anything, if a file system is mounted at or below one of its paths. A link is deleted or moved, and never followed.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import LIST_MOUNTS
from kbootstrap.resources import plain_script
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.steps.effects import Deletes, Keeps
from kbootstrap.steps.step import Change, Paths, fingerprint

FUNCTIONS = LIST_MOUNTS + plain_script(__package__, "deletion")
"""Defines the shell functions `require_unmounted`, `delete_paths` and `keep_paths`."""

EXTRA_SECONDS = 3600
"""The extra time for deleting or copying data: 180 GB at 50 MB/s."""


class Pattern(Script):
    """Paths as a shell pattern, such as `/var/log/pods/*_*`. It must not come from a user or a host."""

    __slots__ = ()


def words(paths: Sequence[PurePosixPath | Pattern]) -> Script:
    """Return paths as the arguments of a shell command, which expands only the patterns."""
    return joined((path if isinstance(path, Pattern) else quote(path) for path in paths), " ")


def delete_replaceable(*paths: PurePosixPath | Pattern) -> Script:
    """Return shell code that deletes paths which kbootstrap has created, and can create again."""
    return sh(t"{FUNCTIONS}delete_paths {words(paths)}")


def _exists(paths: Sequence[PurePosixPath | Pattern]) -> Succeeds:
    return Succeeds(sh(t'[ -n "$(ls -d {words(paths)})" ]'))


def deletion_loss(paths: Sequence[PurePosixPath | Pattern], holds: str) -> str:
    """Return the phrase for `Change.losses` that names data on a host."""
    return f"delete {', '.join(map(str, paths))} ({holds})"


@dataclass(frozen=True, slots=True)
class Deleted:
    """A step that deletes paths. `holds` names their data; it is None if kbootstrap can make them again."""

    title: str
    paths: tuple[PurePosixPath | Pattern, ...]
    holds: str | None
    named_as: PurePosixPath | None = None
    """The directory of the paths, if they are too many to name."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (_exists(self.paths),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if not facts[_exists(self.paths)]:
            return None
        named = (self.named_as,) if self.named_as else self.paths
        return Change(
            self.title,
            sh(t"{FUNCTIONS}delete_paths {words(self.paths)}"),
            fingerprint("deleted", *self.paths),
            diff="\n".join(map(str, self.paths)),
            effects=frozenset(() if self.holds is None else {Deletes(self.holds)}),
            losses=() if self.holds is None else (deletion_loss(named, self.holds),),
            extra_seconds=EXTRA_SECONDS,
        )


@dataclass(frozen=True, slots=True)
class MovedAside:
    """A step that moves paths, whose data `holds` names, into a `directory` that only root can read."""

    paths: tuple[PurePosixPath, ...]
    holds: str
    directory: PurePosixPath

    @property
    def effect(self) -> Keeps:
        return Keeps(self.paths, self.holds, self.directory)

    @property
    def command(self) -> Script:
        """The shell command, which needs FUNCTIONS."""
        return sh(t"keep_paths {words((self.directory, *self.paths))}")

    def needs(self) -> Sequence[Fact[Any]]:
        return (_exists(self.paths),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if not facts[_exists(self.paths)]:
            return None
        return Change(
            f"move {self.holds} to {self.directory}",
            FUNCTIONS + self.command,
            fingerprint("moved-aside", *self.paths),
            diff="\n".join(map(str, self.paths)),
            effects=frozenset({self.effect}),
            extra_seconds=EXTRA_SECONDS,
        )
