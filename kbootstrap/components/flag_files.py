"""Directories of files from the inventory that a daemon reads: it restarts when they change."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.sections.flag_files import Component, files_directory
from kbootstrap.steps.file import File
from kbootstrap.steps.step import REPLACED, Change, Paths, Step, Undo, fingerprint, quote

_CREDENTIALS = re.compile(rb"PRIVATE KEY-----|(key-data|token|password|secret)\"?\s*:", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class DirectoryEntries(CommandFact[tuple[str, ...]]):
    """The names in a directory, without hidden ones; empty if it does not exist."""

    path: PurePosixPath

    @property
    def command(self) -> str:
        return f'for file in {quote(self.path)}/*; do [ ! -e "$file" ] || printf \'%s\\0\' "${{file##*/}}"; done'

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(filter(None, output.decode(errors="replace").split("\0")))


@dataclass(frozen=True, slots=True)
class UserFile(File):
    """A file of the user's. A plan does not show it if its old or new content looks like credentials."""

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        has_credentials = any(map(_CREDENTIALS.search, (self.content, facts[PathState(self.path)].content)))
        return File.diff(replace(self, secret=self.secret or has_credentials), facts, touched)


@dataclass(frozen=True, slots=True)
class FlagFiles:
    """The files of a directory that kbootstrap owns. As a step, it removes all others, with their saved copies."""

    directory: PurePosixPath
    files: tuple[File, ...]

    @property
    def paths(self) -> tuple[PurePosixPath, ...]:
        """The inputs of the unit that reads the files."""
        return tuple(file.path for file in self.files)

    def around(self, service: Sequence[Step]) -> list[Step]:
        """Write the files before the steps of their daemon, and remove the others once it no longer names them."""
        return [*self.files, *service, self]

    def needs(self) -> Sequence[Fact[Any]]:
        return (DirectoryEntries(self.directory),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        stale = [name for name in facts[DirectoryEntries(self.directory)] if self.directory / name not in self.paths]
        if not stale:
            return None
        paths, copies = [self.directory / name for name in stale], self.directory / REPLACED
        return Change(
            title=f"remove {' '.join(map(str, paths))}",
            script="\n".join(f"rm -rf {quote(copies / path.name)}.[0-9]*Z.* {quote(path)}" for path in paths),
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
