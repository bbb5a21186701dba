"""Backs up the volumes of a pod to all targets, between its hooks.

An idle volume is read in place, and counts as of one instant if it has not changed afterward. The others are copied
first. Where that is impossible, they too are read in place, and recorded as live copies.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.batch import ERRORS, collected, explained
from kbootstrap.agent.files import content, store, timestamp
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.system import Failure, read
from kbootstrap.agent.volumes.changes import SETTLE_SECONDS, Survey, survey
from kbootstrap.agent.volumes.config import FORMER_RELEASE, Config
from kbootstrap.agent.volumes.errors import printable
from kbootstrap.agent.volumes.hooks import Hooks
from kbootstrap.agent.volumes.instants import copy_at_one_instant, delete_copies, directory_of_copy
from kbootstrap.agent.volumes.mounts import is_mount_point, without_symlinks
from kbootstrap.agent.volumes.repositories import Repository, open_repository
from kbootstrap.agent.volumes.selection import Volume
from kbootstrap.agent.volumes.target import Target

_LAST_GOOD, _LIVE = "last-good", "live"
_COMPLETE = "complete"
"""The record of a volume's complete snapshots: `instant` unless it is a live copy, ID, start of the run, and size."""
_ROW = re.compile(r"(instant )?([0-9a-f]{8})\S* (\S+Z) (.*)")
_UNREADABLE_FILES = 3
"""restic's exit code."""
_VANISHED = re.compile("no such file or directory$|^Warning: at least one|^$")


class _Snapshot(NamedTuple):
    id: str
    size: str


class _Part:
    """A volume's share of a backup."""

    def __init__(self, volume: Volume) -> None:
        self.volume, self.path = volume, Path(volume.path)
        self.problems: list[str] = []
        self.repositories: list[Repository] = []
        self.snapshots: dict[Repository, _Snapshot] = {}
        self.live = ""
        """Why the snapshots are not of one instant."""


def back_up(
    config: Config, volumes: Sequence[Volume], targets: Sequence[Target], hooks: Hooks, started: str
) -> list[list[str]]:
    """Back up volumes as of the same instant, and return what has failed for each. `started` is the run's start."""
    parts, ready = [*map(_Part, volumes)], []
    for part in parts:
        with collected(part.problems):
            _open(part, targets)
    for part in (part for part in parts if part.repositories):
        with collected(part.problems):
            hooks.run_pre(part.volume.hooks)
            ready.append(part)
    if not _attempt(config, ready, config.idle_seconds):
        for part in ready:
            for repository, snapshot in part.snapshots.items():
                _forget(repository, snapshot.id)
            part.snapshots.clear()
        _attempt(config, ready, None)
    post_problems = hooks.run_post()
    for part in parts:
        part.problems += post_problems if part.volume.hooks else ()
        for repository, snapshot in part.snapshots.items():
            with collected(part.problems):
                _publish(repository, part, snapshot, started)
    return [[*dict.fromkeys(part.problems)] for part in parts]


def last_good(config: Config, volume: Volume) -> tuple[str, str]:
    """Return when a volume last reached a target, and why that backup is a live copy. Either may be empty."""
    at, reason = read(str(config.path("volumes", volume.name, _LAST_GOOD))), config.path("volumes", volume.name, _LIVE)
    return at, FORMER_RELEASE if at and not reason.exists() else read(str(reason))


def _open(part: _Part, targets: Sequence[Target]) -> None:
    if part.volume.problem or not os.path.isdir(part.volume.path):
        raise Failure(part.volume.problem or f"{part.volume.path} is missing")
    if part.path.is_symlink() or is_mount_point(part.path):
        raise Failure(f"{part.path} is a symbolic link or a mount point, not a plain directory")
    for target in targets:
        with collected(part.problems):
            part.repositories.append(open_repository(target, part.volume.name))


def _attempt(config: Config, parts: Sequence[_Part], idle_seconds: float | None) -> bool:
    """Take the snapshots. Return False if copies would do better, because a volume that seemed idle has changed."""
    surveys, copied, obstacle = {}, [], ""
    try:
        if remote := [writer for part in parts for writer in part.volume.writers if writer.node != config.host]:
            raise Failure(f"pod {remote[0].pod} can write to it on {remote[0].node}")
        surveys = {part: _survey(config, part) for part in parts}
        if busy := [part for part in parts if not _is_idle(surveys[part], idle_seconds)]:
            time.sleep(SETTLE_SECONDS)  # what a hook has just written then needs no freeze
            try:
                copy_at_one_instant(config, [part.volume for part in busy], [surveys[part] for part in busy])
                copied = busy
            except ERRORS as error:
                obstacle = str(error)
                delete_copies(config)
                surveys = {part: _survey(config, part) for part in parts}
    except ERRORS as error:
        surveys, obstacle = {}, str(error)
    for part in parts:
        _upload(config, part, directory_of_copy(config, part.volume) if part in copied else part.path.parent)
    with collected(copied[0].problems if copied else []):
        delete_copies(config)
    changed = [part for part in parts if part not in copied and not _is_unchanged(config, part, surveys.get(part))]
    for part in parts:
        part.live = printable(obstacle or "it changed while it was read")[:300] if part in changed else ""
    return bool(obstacle) or not any(part.snapshots for part in changed)


def _survey(config: Config, part: _Part) -> Survey:
    with without_symlinks(config, part.path.parent, "ro") as view:
        return survey(view / part.path.name)


def _is_idle(found: Survey, seconds: float | None) -> bool:
    return seconds is not None and not found.unsettled_files and abs(time.time() - found.changed) > seconds


def _is_unchanged(config: Config, part: _Part, before: Survey | None) -> bool:
    with suppress(*ERRORS):
        return before is not None and not before.unsettled_files and _survey(config, part).digest == before.digest
    return False


def _upload(config: Config, part: _Part, parent: Path) -> None:
    with collected(part.problems), without_symlinks(config, parent, "ro") as view:
        for repository in part.repositories:
            with collected(part.problems), explained(f"the copy to {repository.target.name} failed"):
                part.snapshots[repository] = _take_snapshot(repository, view / part.path.name)


def _take_snapshot(repository: Repository, directory: Path) -> _Snapshot:
    target, output, failure = repository.target, bytearray(), None
    command = ("backup", f"--host={target.job.host}", "--", f"./{directory.name}")
    try:
        for piece in repository.stream(*command, cwd=str(directory.parent)):
            output += piece
    except ProgramError as error:  # the application may delete files meanwhile
        if error.code != _UNREADABLE_FILES or not all(map(_VANISHED.search, error.errors.split("\n"))):
            failure = error
    text = output.decode(errors="replace")
    saved = re.search(r"^snapshot ([0-9a-f]+) saved$", text, re.MULTILINE)
    if failure and saved:
        _forget(repository, saved[1])
    if failure or not saved:
        raise failure or Failure("restic reported no snapshot")
    return _Snapshot(saved[1], "".join(re.findall(r"^processed \d+ files, (.*) in ", text, re.MULTILINE)))


def _forget(repository: Repository, snapshot: str) -> None:
    """Delete a snapshot that no index will list, if that is possible."""
    if not repository.target.is_append_only:
        with suppress(ProgramError):
            repository.restic("forget", snapshot)


def _publish(repository: Repository, part: _Part, snapshot: _Snapshot, started: str) -> None:
    target, volume = repository.target, part.volume
    with (repository.records / _COMPLETE).open("a") as file:
        file.write(f"{'' if part.live else 'instant '}{snapshot.id} {started} {snapshot.size}\n")
    with explained(f"{target.name} cannot be listed"):
        only = [snapshot.id] if target.is_append_only else []
        listed = repository.restic("--no-lock", "snapshots", "--json", *only)
    rows = _ROW.findall(content(repository.records / _COMPLETE).decode(errors="replace"))
    complete = {short: {"run": run, "size": size, "instant": bool(instant)} for instant, short, run, size in rows}
    try:
        snapshots = [
            {"id": entry["id"], "time": entry["time"], **complete[entry["id"][:8]]}
            for entry in json.loads(listed)
            if entry["id"][:8] in complete
        ]
    except (LookupError, TypeError, ValueError) as error:
        raise Failure(f"the snapshots at {target.name} cannot be parsed") from error
    index = repository.index(volume=volume.name, namespace=volume.namespace, claim=volume.claim, snapshots=snapshots)
    repository.write_index(index, replaces=not target.is_append_only)
    store(repository.records / _LIVE, part.live.encode())
    store(repository.records / _LAST_GOOD, timestamp().encode())
