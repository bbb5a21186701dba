"""Directories of files from the inventory that a daemon reads: it restarts when they change."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.baseline import BASELINE, baseline_paths
from kbootstrap.facts.system.directories import DirectoryEntries, visible
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.sections.flag_files import Component, files_directory
from kbootstrap.shell import joined, sh
from kbootstrap.steps.deletion import FUNCTIONS, MovedAside
from kbootstrap.steps.file import File
from kbootstrap.steps.step import REPLACED, Change, Paths, Step, Undo, fingerprint

_CREDENTIALS = re.compile(rb"PRIVATE KEY-----|(key-data|token|password|secret)\"?\s*:", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class UserFile(File):
    """A file of the user's. A plan does not show it if its old or new content looks like credentials."""

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        has_credentials = any(map(_CREDENTIALS.search, (self.content, facts[PathState(self.path)].content)))
        return File.diff(replace(self, secret=self.secret or has_credentials), facts, touched)


@dataclass(frozen=True, slots=True)
class FlagFiles:
    """The files of a directory that kbootstrap owns. As a step, it removes all others.

    Those that an earlier `up` has recorded in the `baseline` are deleted, with their saved copies. The rest may be
    the user's only copies, and are moved aside.
    """

    directory: PurePosixPath
    files: tuple[File, ...]
    baseline: PurePosixPath = BASELINE

    @property
    def paths(self) -> tuple[PurePosixPath, ...]:
        """The inputs of the unit that reads the files."""
        return tuple(file.path for file in self.files)

    def around(self, service: Sequence[Step]) -> list[Step]:
        """Write the files before the steps of their daemon, and remove the others once it no longer names them."""
        return [*self.files, *service, self]

    def needs(self) -> Sequence[Fact[Any]]:
        return (DirectoryEntries(self.directory), PathState(self.baseline))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        found = (self.directory / name for name in visible(facts[DirectoryEntries(self.directory)]))
        if not (paths := [path for path in found if path not in self.paths]):
            return None
        recorded, copies = baseline_paths(facts[PathState(self.baseline)].content), self.directory / REPLACED
        lines = [sh(t"rm -f {copies / path.name}.[0-9]*Z.* {path}") for path in paths if path in recorded]
        others = MovedAside(tuple(path for path in paths if path not in recorded), "not in the inventory", copies)
        return Change(
            title=f"remove {' '.join(map(str, paths))}",
            script=joined((*lines, *([FUNCTIONS + others.command] if others.paths else ()))),
            effects=frozenset({others.effect} if others.paths else ()),
            fingerprint=fingerprint("stale-files", *paths),
            paths=frozenset(paths),
            undo=Undo(frozenset(paths)),
        )


def flag_files(ctx: HostContext, section: str) -> FlagFiles:
    """The `files` and `secret_files` of a daemon's section in the inventory. Only root can read them."""
    daemon: Component = getattr(ctx.settings, section)
    directory = files_directory(section)
    files = (
        UserFile(
            directory / name, ctx.content(directory / name, section, source), 0o600, secret=name in daemon.secret_files
        )
        for name, source in sorted(daemon.all_files.items())
    )
    return FlagFiles(directory, tuple(files))
