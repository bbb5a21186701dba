"""The commands for existing copies of backups: verify, note and fetch. They raise Failure or OSError."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.backup.archive import add_backup
from kbootstrap.agent.backup.config import Config, report
from kbootstrap.agent.backup.index import Backup, damaged_segments, index, list_backups
from kbootstrap.agent.backup.locations import Location, Target
from kbootstrap.agent.backup.outcome import verdict
from kbootstrap.agent.backup.signing import signature_faults
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import ERRORS, collected, explained
from kbootstrap.agent.files import Json, chunks, content, digest, json_line, timestamp
from kbootstrap.agent.storage.names import CHANGES, DAMAGED, LOCAL, owns, parse_segments
from kbootstrap.agent.system import Failure, log


def verify(source: Source, location: Location, only: str = "") -> None:
    """Compare and record the digests of one backup, or of all and the changes. Print `ok|damaged LOCATION ID WHY`."""
    damage: dict[str, str] = {}
    problems: list[str] = []
    complete = [backup for backup in list_backups(source.config.cluster, location).values() if backup.is_complete]
    forged = signature_faults(source.config, location, (backup.id for backup in complete))
    for backup in (backup for backup in complete if only in ("", backup.id)):
        if backup.id in forged and owns(source.config.owner(), backup.snapshot().origin.owner):
            damage[backup.id] = forged[backup.id]  # without a record, by which earlier releases would delete it
        else:
            with collected(problems), explained(f"{location.name}: {backup.id} could not be verified"):
                damage[backup.id] = reason = _damage_of(backup)
                record = {"id": backup.id, "at": timestamp(), **verdict(reason)}
                _record(location, f"{backup.id}.verified.json", json_line(record))
    if not only:
        with collected(problems), explained(f"{location.name}: the changes could not be verified"):
            damage.update(_verify_segments(location))
    for name, reason in damage.items():
        log(f"damaged {location.name} {name} {reason}" if reason else f"ok {location.name} {name}")
    if any(damage.values()):
        problems.append(f"{location.name} has damaged copies")
        State(source.config).clear(f"unsent.{location.name}")
        with suppress(*ERRORS):
            index(source, location)
    if problems:
        raise Failure("; ".join(problems[-3:]))


def _damage_of(backup: Backup) -> str:
    if not (wanted := backup.expected("sha256")):
        return "its ID.json cannot be read"
    if backup.archive not in backup.sizes:
        return "its file cannot be read: it is missing"
    try:
        actual = backup.location.digest(backup.archive)
    except ERRORS as error:
        if (
            backup.location.name != LOCAL
        ):  # a failed transfer does not prove damage, and damaged copies are pruned first
            raise
        return f"its file cannot be read: {error}"
    return "" if actual == wanted else f"the digest of its file is {actual} and should be {wanted}"


def _verify_segments(location: Location) -> Iterator[tuple[str, str]]:
    """Mark and yield each damaged segment with the reason, or yield one entry for all."""
    segments = parse_segments(location.segments())
    damaged = damaged_segments(location, segments)
    reason = "its digest differs from the one in its name"
    for path in damaged.values():
        _record(location, f"{CHANGES}/{path}{DAMAGED}", f"{reason}\n".encode())
        yield f"{CHANGES}/{path}", reason
    if segments and not damaged:
        yield CHANGES, ""


def _record(location: Location, name: str, data: bytes) -> None:
    try:
        location.put(name, data)
    except ERRORS as error:
        report(f"{location.name}: {error}")


def note(location: Location, backup: str, kind: str, record: Json) -> None:
    """Store the record of a check beside a backup, if the location has it."""
    if f"{backup}.json" in location.sizes():
        with explained(location.name):
            location.put(f"{backup}.{kind}.json", json_line(record))


def fetch(config: Config, name: str, target_name: str, work: Path) -> None:
    """Download a backup to the host. A restore is urgent, so the bandwidth is not limited."""
    unlimited = config._replace(targets={target_name: {**config.targets[target_name], "bandwidth": "off"}})
    target = Target(unlimited, target_name, work)
    complete = {backup.id: backup for backup in list_backups(config.cluster, target).values() if backup.is_complete}
    if (backup := complete.get(name)) is None:
        raise Failure(f"target {target.name} has no complete backup {name}")
    if fault := signature_faults(config, target, complete).get(name):
        raise Failure(f"{name} at {target.name} is refused: {fault}")
    needed, file = backup.sizes.get(backup.archive, 0) + config.spare, work / backup.archive
    if (free := shutil.disk_usage(config.directory).free) <= needed:
        raise Failure(f"{config.directory} has {free >> 20} MiB free, and {name} needs {needed >> 20}")
    if not (wanted := backup.expected("sha256")):
        raise Failure(f"the ID.json of {name} at {target.name} cannot be read")
    with explained(f"{name} cannot be read from {target.name}"):
        target.rclone.call("copyto", f"{target.path}/{backup.archive}", file)
    if digest(chunks(file)) != wanted:
        raise Failure(f"the copy of {name} at {target.name} is damaged: its digest is not {wanted}")
    add_backup(config, file, content(target.records / f"{name}.json"))
