"""Read segments of etcd's changes, and reduce them to the last value of each key."""

import base64
import gzip
import json
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any

from kbootstrap.facts.installed.changes import Segment, from_milliseconds
from kbootstrap.workflows.backups.archives.age import decrypt
from kbootstrap.workflows.backups.archives.chains import Chain
from kbootstrap.workflows.backups.archives.errors import BackupDamaged
from kbootstrap.workflows.backups.archives.moments import Moment, describe_time
from kbootstrap.workflows.backups.archives.protobuf import stored_field

_DELETE = 1
"""The type of an event that deletes a key (etcd, mvccpb.Event)."""
_NAMESPACES = b"/registry/namespaces/"
_DELETION_TIMESTAMP = (1, 9)  # metadata.deletionTimestamp


@dataclass(frozen=True, slots=True)
class Value:
    """The value of an etcd key, in base64, and the ID of its lease, or 0."""

    base64: str
    lease: int = 0


@dataclass(slots=True)
class Changes:
    """How etcd at `revision`, which it reached at the time `at`, differs from a snapshot."""

    revision: int
    at: datetime
    values: dict[bytes, Value | None] = field(default_factory=dict)
    """The last value of each changed key; None if it was deleted."""
    deleted_namespaces: dict[str, tuple[datetime, int]] = field(default_factory=dict)
    """The time and revision at which the last deletion of each namespace began."""


def read_changes(chain: Chain, directory: Path, identity: Path, moment: Moment | None) -> Changes:
    """Read a chain's segments from `directory` up to a moment, or to their end. Raises BackupDamaged or WrongKey."""
    changes = Changes(chain.snapshot.revision, chain.snapshot.made)
    for segment in chain.segments:
        previous = changes.revision
        try:
            for at, event in _events(segment, directory, identity):
                revision = event["kv"]["mod_revision"]
                if revision <= previous:  # in the snapshot, or repeated from the segment before
                    continue
                if moment is not None and (revision > moment if isinstance(moment, int) else at > moment):
                    return changes
                if revision > changes.revision + 1:
                    raise ValueError(f"it lacks revision {changes.revision + 1}")
                _apply(changes, at, event)
            if changes.revision != max(previous, segment.last):
                raise ValueError(f"it ends at revision {changes.revision}")
        except (ValueError, LookupError, TypeError, EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise BackupDamaged(
                f"the segment {segment.name} does not have the changes that its name promises: {error}",
                hint=f"the last good moment is {describe_time(segment.since)}: pass --to {previous}",
            ) from None
    return changes


def _events(segment: Segment, directory: Path, identity: Path) -> Iterator[tuple[datetime, dict[str, Any]]]:
    """Yield each event of a segment with its time of arrival. A line is that time and a watch response as JSON."""
    plain = directory / "segment.gz"
    decrypt(directory / segment.name, plain, identity)
    with gzip.open(plain) as lines:
        for line in lines:
            milliseconds, _, response = line.partition(b" ")
            at = from_milliseconds(int(milliseconds))
            yield from ((at, event) for event in json.loads(response)["Events"])


def _apply(changes: Changes, at: datetime, event: dict[str, Any]) -> None:
    entry = event["kv"]
    key = base64.b64decode(entry["key"])
    value = None if event.get("type") == _DELETE else Value(entry.get("value", ""), entry.get("lease", 0))
    if key.startswith(_NAMESPACES) and _is_terminating(value) and not _is_terminating(changes.values.get(key)):
        changes.deleted_namespaces[key.removeprefix(_NAMESPACES).decode()] = at, entry["mod_revision"]
    changes.values[key], changes.revision, changes.at = value, entry["mod_revision"], at


def _is_terminating(namespace: Value | None) -> bool:
    """Whether a stored Namespace is being deleted. False if it is encrypted."""
    try:
        return namespace is not None and bool(stored_field(base64.b64decode(namespace.base64), *_DELETION_TIMESTAMP))
    except ValueError:
        return False
