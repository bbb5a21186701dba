"""Restores a volume's directory, which appears only at the end."""

from __future__ import annotations

import os
import re
from collections import deque
from pathlib import Path

from kbootstrap.agent.batch import lock
from kbootstrap.agent.files import parse_object
from kbootstrap.agent.programs import ProgramError, call
from kbootstrap.agent.storage.lines import volume_directory
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.volumes.errors import message_of
from kbootstrap.agent.volumes.mounts import without_symlinks
from kbootstrap.agent.volumes.target import Target

_DAMAGE = re.compile(r"ciphertext verification failed|wrong data returned|> does not exist|\(416\)")


def restore(target: Target, password: bytes, repository: str, snapshot: str, directory: str, cluster: str = "") -> bool:
    """Return whether all files were intact. `cluster` is a former name. Raises Failure or OSError.

    A fork's `repository` is `FORK/NAME`.
    Damaged files are printed and renamed, so that no application takes them for intact.
    """
    path, (top, _, current), seconds = Path(directory), target.cluster_path.rpartition("/"), target.timeout
    fork, _, repository = repository.rpartition("/")
    if os.path.lexists(path):
        raise Failure(f"{path} exists already, and is not overwritten")
    target.files(repository)
    private = os.umask(0o022)
    path.parent.mkdir(parents=True, exist_ok=True)
    os.umask(private)
    with without_symlinks(target.job, path.parent, "rw") as view:
        staging = view / f".restoring-{repository.rpartition('.')[0]}"
        staging.mkdir(exist_ok=True)
        if lock(staging) is None:
            raise Failure(f"another process is restoring {path}")
        try:
            call(("find", staging, "-mindepth", "1", "-delete"), seconds)  # left by an interrupted restore
            place = f"{volume_directory(f'{top}/{cluster or current}', fork)}/{repository}"
            for name in (damaged := _extract(target, place, password, snapshot, staging)):
                _mark_damaged(staging, name)
            restored = [entry.path for entry in os.scandir(staging) if entry.is_dir(follow_symlinks=False)]
            if len(restored) != 1:
                raise Failure(f"snapshot {snapshot} at {target.name} does not contain a volume's directory")
            call(("sync", "--file-system", staging), seconds)
            if os.path.lexists(path):
                raise Failure(f"{path} appeared during the restore, and is not overwritten")
            os.rename(restored[0], view / path.name)
        finally:
            call(("rm", "-rf", "--one-file-system", staging), seconds)
        call(("sync", "--file-system", view), seconds)
    return not damaged


def _extract(target: Target, place: str, password: bytes, snapshot: str, staging: Path) -> list[str]:
    """Return the damaged paths. It takes no lock, so read access is enough and a stale lock does not matter."""
    is_recent = "--sparse" in call(("restic", "restore", "--help"), 120)  # not the restic of an older bundle
    options = (*(("--sparse", "--json", "--quiet") if is_recent else ()), f"--target={staging}", snapshot)
    try:
        deque(target.restic(place, password, "--no-lock", "--no-cache", "restore", *options), maxlen=0)
    except ProgramError as error:
        if damaged := _damaged_paths(error.errors):
            return damaged
        raise Failure(f"snapshot {snapshot} cannot be read from {target.name}: {error}") from error
    return []


def _damaged_paths(errors: str) -> list[str]:
    """Return the paths that restic has reported; none if the top directory is lost, or any error may pass."""
    items = [
        (str(record.get("item")), message_of(line))
        for line in errors.split("\n")
        if (record := parse_object(line)).get("message_type") == "error"
    ]
    damaged = {item for item, message in items if _DAMAGE.search(message) and item.count("/") > 1}
    counts = re.findall(r"There were (\d+) errors", errors)
    is_complete = counts and int(counts[-1]) <= len(items)
    return sorted(damaged) if is_complete and all(item in damaged for item, _ in items) else []


def _mark_damaged(staging: Path, name: str) -> None:
    file, shown = f"{staging}/{name}", name.split("/", 2)[2]
    if "/../" not in file and os.path.isfile(file):
        try:
            call(("mv", "-T", "--backup=numbered", file, f"{file}.damaged"), 120)
        except ProgramError:  # the name may be too long
            os.unlink(file)
    log(re.sub(r"([^\w@%+=:./-])", r"\\\1", shown) if shown.isascii() and shown.isprintable() else ascii(shown))
