"""Backs up one volume to all targets, between its hooks."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.batch import collected, explained
from kbootstrap.agent.files import content, timestamp
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import Config
from kbootstrap.agent.volumes.hooks import Hooks
from kbootstrap.agent.volumes.mounts import is_mount_point, without_symlinks
from kbootstrap.agent.volumes.repositories import Repository, open_repository
from kbootstrap.agent.volumes.selection import Volume
from kbootstrap.agent.volumes.target import Target

LAST_GOOD = "last-good"
_COMPLETE = "complete"
"""The record of a volume's complete snapshots, each with the start of its run and its size."""
_UNREADABLE_FILES = 3
"""restic's exit code."""
_VANISHED = re.compile("no such file or directory$|^Warning: at least one|^$")


def back_up(config: Config, volume: Volume, targets: Sequence[Target], hooks: Hooks, started: str) -> list[str]:
    """Return what has failed. `started` is the start of the run."""
    path, repositories, snapshots = Path(volume.path), [], {}
    if volume.problem or not os.path.isdir(volume.path):
        return [volume.problem or f"{volume.path} is missing"]
    if path.is_symlink() or is_mount_point(path):
        return [f"{path} is a symbolic link or a mount point, not a plain directory"]
    problems: list[str] = []
    with collected(problems), without_symlinks(config, path.parent, "ro") as view:
        for target in targets:
            with collected(problems):
                repositories.append(open_repository(target, volume.name))
        hooks.run_pre(volume.hooks if repositories else ())
        for repository in repositories:
            with collected(problems), explained(f"the copy to {repository.target.name} failed"):
                snapshots[repository] = _take_snapshot(repository, view / path.name, started)
    problems += hooks.run_post()
    for repository, snapshot in snapshots.items():
        with collected(problems):
            _publish(repository, volume, snapshot)
            (repository.records / LAST_GOOD).write_text(timestamp())
    return problems


def _take_snapshot(repository: Repository, directory: Path, started: str) -> str:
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
    if failure and saved and not target.is_append_only:
        with suppress(ProgramError):
            repository.restic("forget", saved[1])  # no index will list it
    if failure or not saved:
        raise failure or Failure("restic reported no snapshot")
    size = "".join(re.findall(r"^processed \d+ files, (.*) in ", text, re.MULTILINE))
    with (repository.records / _COMPLETE).open("a") as file:
        file.write(f"{saved[1]} {started} {size}\n")
    return saved[1]


def _publish(repository: Repository, volume: Volume, snapshot: str) -> None:
    target = repository.target
    with explained(f"{target.name} cannot be listed"):
        listed = repository.restic("--no-lock", "snapshots", "--json", *([snapshot] if target.is_append_only else []))
    rows = re.findall(r"([0-9a-f]{8})\S* (\S+Z) (.*)", content(repository.records / _COMPLETE).decode(errors="replace"))
    complete = {short: {"run": run, "size": size} for short, run, size in rows}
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
