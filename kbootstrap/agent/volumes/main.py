"""The command line of `volume-backup`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.agent.batch import BUSY_EXIT_CODE, USAGE_EXIT_CODE, Exit, batch_job, collected, lock
from kbootstrap.agent.files import content, parse_object, timestamp
from kbootstrap.agent.storage.rclone import check_mounts
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.checks import verify
from kbootstrap.agent.volumes.config import DAMAGED_EXIT_CODE, PREFIX, Config
from kbootstrap.agent.volumes.mounts import enter_mount_namespace
from kbootstrap.agent.volumes.prune import prune
from kbootstrap.agent.volumes.repositories import end_former_repositories
from kbootstrap.agent.volumes.restore import restore
from kbootstrap.agent.volumes.run import RUNNING, VolumeBackupRun, record_run
from kbootstrap.agent.volumes.selection import read_cluster
from kbootstrap.agent.volumes.target import Target

_USAGE = """usage:
volume-backup run [--scheduled]    back up this host's volumes to all targets, read a share back, and prune
volume-backup verify [--all]       read back the current repositories, or all that this host has written
volume-backup prune [--dry-run]    apply the retention policy
volume-backup finish               after a killed run: run its post hooks, record the failure, and delete its copies
volume-backup mounts [record]      print the local targets that are not mounted; record: remember the others' mounts
volume-backup restore TARGET REPOSITORY SNAPSHOT DIRECTORY [CLUSTER]    with the repository's password on stdin"""
_OPTIONS = {"run": "--scheduled", "verify": "--all", "prune": "--dry-run"}
_BACKDATING_SECONDS = 20
"""A backup of etcd is restored with the last run that started before it. Its timer fires together with this job's, on
another host's clock, so a scheduled run is dated back a little."""


def main(config: Config, arguments: list[str]) -> None:
    """Run a command."""
    command, *rest = arguments or [""]
    if command in ("run", "restore"):
        enter_mount_namespace()
    with batch_job(PREFIX, config.search_path), TemporaryDirectory(prefix="volume-backup.") as work:
        targets = {name: Target(config, name, Path(work)) for name in config.targets}
        if command == "restore" and len(rest) in (4, 5):
            if rest[0] not in targets:
                raise Failure(f"this host does not know the target {rest[0]}: run `kbootstrap up`")
            sys.exit(0 if restore(targets[rest[0]], sys.stdin.buffer.read(), *rest[1:]) else DAMAGED_EXIT_CODE)
        elif command in _OPTIONS and rest in ([], [_OPTIONS[command]]):
            _dispatch(config, [*targets.values()], command, has_option=bool(rest))
        elif command == "mounts" and rest in ([], ["record"]):
            check_mounts(config.targets, records=bool(rest))
        elif arguments != ["finish"]:
            raise Exit(_USAGE, USAGE_EXIT_CODE)
        elif config.path(RUNNING).exists():
            _lock(config, 0)
            VolumeBackupRun(config).finish("it was killed")


def _dispatch(config: Config, targets: Sequence[Target], command: str, *, has_option: bool) -> None:
    began = time.time()
    with _missed_schedule_recorded(config) if command == "run" and has_option else nullcontext():
        _lock(config, config.lock_seconds)
    end_former_repositories(config)
    last = parse_object(content(config.last))
    if command == "run":
        started = timestamp(began - _BACKDATING_SECONDS if has_option else began)
        sys.exit(0 if VolumeBackupRun(config).execute(targets, started) else 1)
    elif command == "verify":
        for target in targets:
            verify(target, [volume["name"] for volume in last.get("volumes", ())], everything=has_option)
    else:
        objects = read_cluster(config)
        problems: list[str] = []
        for target in targets:
            with collected(problems):
                prune(target, objects, dry_run=has_option)
        if last := parse_object(content(config.last)):  # again: a scheduled run may have failed meanwhile
            record_run(config, last)
        if problems:
            raise Failure("; ".join(problems))


@contextmanager
def _missed_schedule_recorded(config: Config) -> Iterator[None]:
    """Turn a timeout at the lock into a failed run, unless its holder backs up and so reports its own result."""
    try:
        yield
    except Exit as error:
        if error.code != BUSY_EXIT_CODE or config.path(RUNNING).exists():
            raise
        VolumeBackupRun(config).finish(str(error))
        raise Failure(str(error)) from error


def _lock(config: Config, seconds: int) -> None:
    """Wait for the lock, and yield to the applications."""
    config.path().mkdir(parents=True, exist_ok=True)
    if lock(config.path("lock"), seconds) is None:
        holder = f"another volume-backup is still running on {config.host}"
        raise Exit(f"{holder} after {seconds} s; nothing was done", BUSY_EXIT_CODE)
    os.environ["GOMAXPROCS"] = "1"
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, 10)
