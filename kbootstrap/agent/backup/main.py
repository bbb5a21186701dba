"""The command line of `etcd-backup`, and the lock under which its commands run."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.agent.backup.config import LAST, LOCK, PREFIX, Config, report
from kbootstrap.agent.backup.copies import fetch, note, verify
from kbootstrap.agent.backup.images import fetch_images
from kbootstrap.agent.backup.index import index
from kbootstrap.agent.backup.kubeadm import KubeadmSource
from kbootstrap.agent.backup.locations import Local, Location, Target, responsive_order
from kbootstrap.agent.backup.others import show_other_lines
from kbootstrap.agent.backup.outcome import BackupOutcome, record_killed_run
from kbootstrap.agent.backup.prune import prune
from kbootstrap.agent.backup.recorder import record_changes, show_changes
from kbootstrap.agent.backup.run import BackupRun
from kbootstrap.agent.backup.self_test import self_test
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.batch import BUSY_EXIT_CODE, ERRORS, USAGE_EXIT_CODE, Exit, batch_job, explained, lock
from kbootstrap.agent.files import content, parse_object, timestamp
from kbootstrap.agent.programs import call
from kbootstrap.agent.storage.names import BACKUP_ID, LOCAL
from kbootstrap.agent.storage.rclone import check_mounts
from kbootstrap.agent.system import Failure, log, read

_USAGE = """usage:
etcd-backup run [unattended]        create a backup, copy it to the targets, and prune; print its ID last
etcd-backup refresh [TARGET]        update the local cache of the targets' contents
etcd-backup verify PLACE|all [ID]   compare the digests of copies, and record the results
etcd-backup prune PLACE|all [plan]  delete what the retention policy does not keep; plan: only list it
etcd-backup fetch ID TARGET         download a backup from a target
etcd-backup fetch-images TARGET     download the image registry's images from a target
etcd-backup note ID KIND            store the JSON object on stdin as ID.KIND.json beside every copy of ID
etcd-backup record-changes          record etcd's changes and copy them to the targets, until stopped (for systemd)
etcd-backup show-changes            print the state of that recorder, and the chains of changes
etcd-backup show-others TARGET      print the size of what the cluster's parent and other forks have there
etcd-backup resend                  repeat the failed uploads of the last backup (for that recorder)
etcd-backup mounts [record]         print the local targets that are not mounted; record: remember the others' mounts
etcd-backup self-test               run the programs of a backup without taking one
etcd-backup failed                  record a killed run (for systemd)
PLACE is `local` or a target's name."""


def main(config: Config, arguments: list[str]) -> None:
    """Run a command."""
    with batch_job(PREFIX, config.search_path):
        _validate(config, arguments)
        os.environ["GOMAXPROCS"] = "1"  # limits etcdutl, age and rclone to one CPU
        source, command = (KubeadmSource if config.layout else Source)(config), arguments[0]
        if command == "record-changes":
            record_changes(source)
        elif command == "show-changes":
            show_changes(config)
        elif command == "show-others":
            show_other_lines(config, arguments[1])
        elif command == "self-test":
            self_test(source)
        elif command == "mounts":
            check_mounts(config.targets, records=len(arguments) > 1)
        else:
            _lower_priority()
            with _locked(config, *arguments[:2]) as work:
                _dispatch(source, work, *arguments)


def _validate(config: Config, arguments: list[str]) -> None:
    target = f"(?:{'|'.join(config.targets) or '(?!)'})"
    place = f"(?:all|{LOCAL}|{target})"
    syntax = (
        rf"run(?: unattended)?|refresh(?: {target})?|verify {place}(?: (\S+))?|prune {place}(?: plan)?|resend|failed"
        rf"|fetch (\S+) {target}|fetch-images {target}|note (\S+) (?:rehearsed|verified)|record-changes|show-changes"
        rf"|show-others {target}|mounts(?: record)?|self-test"
    )
    match = re.fullmatch(syntax, " ".join(arguments))
    if match is None or match[0].split() != arguments:
        raise Exit(_USAGE, USAGE_EXIT_CODE)
    for backup in filter(None, match.groups()):
        if not (parts := BACKUP_ID.fullmatch(backup)) or parts["cluster"] != config.cluster:
            raise Failure(f"{backup} is not a backup of the cluster {config.cluster}")
    if arguments[0] == "fetch-images" and not config.images:
        raise Failure("this host's registry is not backed up to targets")


def _dispatch(source: Source, work: Path, command: str, first: str = "", second: str = "") -> None:
    config = source.config
    targets = {name: Target(config, name, work) for name in config.targets}
    everywhere = [Local(config), *targets.values()]
    selected = [location for location in everywhere if first in ("all", location.name)]

    def prune_and_print(location: Location) -> None:
        for line in prune(source, location, dry_run=bool(second)).describe():
            log(f"{location.name} {line}")

    def note_everywhere() -> None:
        if not (record := parse_object(sys.stdin.buffer.read())):
            raise Failure("no JSON object was given")
        _for_each(everywhere, lambda location: note(location, first, second, record))

    commands: dict[str, Callable[[], None]] = {
        "run": lambda: BackupRun(source, work).back_up(unattended=bool(first)),
        "resend": lambda: BackupRun(source, work).resend(),
        "refresh": lambda: _for_each(selected or [*targets.values()], lambda location: index(source, location)),
        "verify": lambda: _for_each(selected, lambda location: verify(source, location, second)),
        "prune": lambda: _for_each(selected, prune_and_print),
        "note": note_everywhere,
        "fetch": lambda: fetch(config, first, second, work),
        "fetch-images": lambda: fetch_images(config, targets[first], work),
        "failed": lambda: record_killed_run(config),
    }
    commands[command]()


def _for_each(locations: list[Location], action: Callable[[Location], object]) -> None:
    """Apply an action to all locations, and exit with 1 if it has failed for any."""
    has_failed = False
    for location in responsive_order(locations):
        try:
            action(location)
        except ERRORS as error:
            report(
                f"target {error}" if isinstance(location, Target) and str(error).startswith(location.name) else error
            )
            has_failed = True
    if has_failed:
        sys.exit(1)


def _lower_priority() -> None:
    """Yield to etcd and the apiserver, also when not started by systemd."""
    with suppress(*ERRORS):
        call(("renice", "--priority", "10", "--pid", os.getpid()), 60)
        if os.nice(0) > 0 and not os.environ.get("INVOCATION_ID"):
            with suppress(OSError):  # with autogroups, niceness applies only within a session
                Path("/proc/self/autogroup").write_text("10")
    with suppress(*ERRORS):
        call(("ionice", "--class", "idle", "--pid", os.getpid()), 60)


@contextmanager
def _locked(config: Config, command: str, option: str = "") -> Iterator[Path]:
    """Wait for the lock, and yield the path of a private directory, which its first user creates."""
    file, work = config.path(LOCK), config.path(".new.work")
    seconds = config.wait_seconds // (20 if command in ("refresh", "note", "failed") else 1)
    try:
        with explained(f"{config.directory} cannot be created or written"):
            config.path().mkdir(parents=True, exist_ok=True)
            is_locked = lock(file) is not None
    except Failure as error:
        if command == "run":  # the metrics must show a read-only disk
            BackupOutcome(config).record(str(error))
        raise
    if not is_locked and command == "run":
        log("begin wait")
    last = content(config.path(LAST))
    if not is_locked and lock(file, seconds) is None:
        holder = read(str(file))
        message = f"another etcd-backup is running on {config.host} ({holder}); nothing was done in {seconds} s"
        # The unit takes the exit code for success, which needs another run that reports its own result.
        if option == "unattended" and not holder.startswith("run,") and content(config.path(LAST)) == last:
            BackupOutcome(config).record(message)
            raise Failure(message)
        raise Exit(message, BUSY_EXIT_CODE)
    for leftover in config.path().glob(".new.*"):
        shutil.rmtree(leftover, ignore_errors=True)
    with suppress(OSError):  # a full disk can still be pruned
        file.write_text(f"{command}, process {os.getpid()}, since {timestamp()}")
    try:
        yield work
    finally:
        shutil.rmtree(work, ignore_errors=True)
