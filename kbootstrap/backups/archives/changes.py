"""Read segments of etcd's changes, and reduce them to the last value of each key."""

import base64
import gzip
import sqlite3
import weakref
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from io import BufferedReader
from pathlib import Path
from typing import Any, NamedTuple

from pydantic_core import from_json

from kbootstrap.backups.archives.age import decrypt
from kbootstrap.backups.archives.chains import Chain
from kbootstrap.backups.archives.errors import BackupDamaged
from kbootstrap.backups.archives.moments import REVISION, Moment, describe_time
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.installed.changes import Segment, from_milliseconds

_DELETE = 1
"""The type of an event that deletes a key (etcd, mvccpb.Event)."""
_BUFFER_BYTES = 32 * 2**20
_ENTRY_BYTES = 300
"""The memory that Python needs for an entry, besides its key and value."""


class Value(NamedTuple):
    """The value of an etcd key, in base64, and the ID of its lease, or 0."""

    base64: str
    lease: int = 0


class Spool(Mapping[bytes, Value | None]):
    """The last value of each key, or None if it was deleted, in bounded memory. Raises CommandFailed.

    What does not fit is in a temporary SQLite database, whose file has no name and ends with the process.
    """

    def __init__(self) -> None:
        self._buffer: dict[bytes, Value | None] = {}
        self._size = 0
        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._database.executescript("PRAGMA journal_mode=OFF; CREATE TABLE kv (key PRIMARY KEY, value, lease)")

    def put(self, key: bytes, value: Value | None) -> None:
        """Replace a key's value."""
        old = self._buffer.get(key)
        self._buffer[key] = value
        self._size += (len(value.base64) if value else 0) + (-len(old.base64) if old else len(key) + _ENTRY_BYTES)
        if self._size > _BUFFER_BYTES:
            self._flushed()

    def _flushed(self) -> sqlite3.Connection:
        if self._buffer:
            rows = ((key, *(value or (None, 0))) for key, value in self._buffer.items())
            try:
                with self._database:
                    self._database.executemany("REPLACE INTO kv VALUES (?, ?, ?)", rows)
            except sqlite3.Error as error:
                message = f"the recorded changes cannot be stored in a temporary file: {error}"
                raise CommandFailed(message, hint="set TMPDIR to a directory with free space") from error
            self._buffer, self._size = {}, 0
        return self._database

    def __getitem__(self, key: bytes) -> Value | None:
        row = self._flushed().execute("SELECT value, lease FROM kv WHERE key = ?", (key,)).fetchone()
        if row is None:
            raise KeyError(key)
        return None if row[0] is None else Value(*row)

    def __iter__(self) -> Iterator[bytes]:
        return (key for (key,) in self._flushed().execute("SELECT key FROM kv ORDER BY key"))

    def __len__(self) -> int:
        return int(self._flushed().execute("SELECT count(*) FROM kv").fetchone()[0])


@dataclass(slots=True)
class Changes:
    """How etcd at `revision`, which it reached at the time `at`, differs from a snapshot."""

    revision: int
    at: datetime
    values: Spool = field(default_factory=Spool)
    """What is left to replay."""


def read_changes(chain: Chain, directory: Path, identity: Path, moment: Moment | None) -> Changes:
    """Read a chain's segments from `directory` up to a moment, or to their end. Raises BackupDamaged or WrongKey."""
    changes = Changes(chain.snapshot.revision, chain.snapshot.made)
    for segment in chain.segments:
        previous = changes.revision
        try:
            for at, event in read_events(segment, directory, identity):
                entry = event["kv"]
                revision = entry["mod_revision"]
                if revision <= previous:  # in the snapshot, or in an earlier segment
                    continue
                if moment is not None and (revision > moment if isinstance(moment, int) else at > moment):
                    return changes
                if revision > changes.revision + 1:
                    raise ValueError(f"it lacks revision {changes.revision + 1}")
                value = Value(entry.get("value", ""), entry.get("lease", 0))
                changes.values.put(base64.b64decode(entry["key"]), None if event.get("type") == _DELETE else value)
                changes.revision, changes.at = revision, at
            if changes.revision != max(previous, segment.last):
                raise ValueError(f"it ends at revision {changes.revision}")
        except (ValueError, LookupError, TypeError, EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise BackupDamaged(
                f"the segment {segment.name} does not have the changes that its name promises: {error}",
                hint=f"the last good moment is {describe_time(segment.since)}: pass --to {REVISION}{previous}",
            ) from None
    return changes


def read_events(segment: Segment, directory: Path, identity: Path) -> Iterator[tuple[datetime, dict[str, Any]]]:
    """Yield each event of a segment with its time of arrival. A line is that time and a watch response as JSON."""
    plain = directory / "segment.gz"
    plain.unlink(missing_ok=True)  # ext4 would write a truncated file to disk when it is closed
    decrypt(directory / segment.name, plain, identity)
    with gzip.open(plain) as stream:
        for line in BufferedReader(stream, 2**18):
            milliseconds, _, response = line.partition(b" ")
            at = from_milliseconds(int(milliseconds))
            for event in from_json(response)["Events"]:
                yield at, event
