"""Continuous backups: the segments of etcd's changes that hosts record, and the state of a host's recorder."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact

CHANGES = "changes"
"""The directory of the segments, beside the snapshots on a host or at a target."""
DAMAGED = ".damaged"
"""The suffix of the file that marks a corrupt segment."""
ROUND_SECONDS = 15
"""The time that one segment covers."""
MAX_LAG_SECONDS = 60
"""The most that continuous backups may lose."""
MAX_WAITING_SECONDS = 900
"""How long a recorder may wait for a snapshot: the hosts' turns, and minutes for the largest database."""

_SEGMENT = re.compile(
    r"(\d{13})-(\d{13})-(\d+)-(\d+)-([0-9a-f]{16})-([0-9a-f]+)-([a-z0-9.-]+)(?:_[0-9a-f]*_[0-9a-f]+)?\.gz\.age",
    re.ASCII,
)
_EPOCH = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class Segment:
    """A file with the etcd revisions after `after` up to `last`, which `host` received between `since` and `until`.

    An unbroken chain of segments is described in the same way. `digest` is the start of the file's SHA-256.
    """

    name: str
    since: datetime
    until: datetime
    after: int
    last: int
    digest: str
    cluster_id: str
    host: str

    @property
    def path(self) -> str:
        """The path in a target's directory of changes. Those of earlier releases have no subdirectory."""
        return f"{self.name[14:21]}/{self.name}" if "_" in self.name else self.name


def parse_segment(name: str) -> Segment | None:
    """Return the segment that a file name describes; None for any other file."""
    match = _SEGMENT.fullmatch(name)
    if match is None:
        return None
    since, until, after, last = map(int, match.groups()[:4])
    return Segment(name, from_milliseconds(since), from_milliseconds(until), after, last, *match.groups()[4:])


def from_milliseconds(milliseconds: int) -> datetime:
    """Convert a Unix time in milliseconds, without rounding."""
    return _EPOCH + timedelta(milliseconds=milliseconds)


@dataclass(frozen=True, slots=True)
class Recorder:
    """The state of the service that records etcd's changes on one host. Times are seconds before now."""

    uptime: int
    lag: Mapping[str, int]
    """The age of the host's newest change at each location: `local` or a target."""
    errors: Mapping[str, str]
    """Why changes cannot be written, by location."""
    waiting: int | None = None
    """How long it has been waiting for a snapshot to replay its changes on."""
    gap_age: int | None = None
    gap: str = ""
    """The cause of the last gap in its changes."""

    @property
    def lagging(self) -> list[str]:
        """The locations that lack more changes than allowed. A recorder that has just started gets time to catch up."""
        return [location for location, lag in self.lag.items() if min(lag, self.uptime) > MAX_LAG_SECONDS]


@dataclass(frozen=True, slots=True)
class RecordedChanges:
    """A host's recorder, if it has one, and the unbroken chains of segments that it knows of, by location."""

    recorder: Recorder | None = None
    chains: Mapping[str, list[Segment]] = field(default_factory=dict)
    owner: str | None = None
    """The cluster ID in the host's backups; None if its script is too old to tell."""


@dataclass(frozen=True, slots=True)
class HostChanges(CommandFact[RecordedChanges]):
    """A fact that asks a host's backup script, `program`, for the state of continuous backups."""

    program: PurePosixPath

    @property
    def command(self) -> str:
        return f"{self.program} show-changes"

    def value(self, output: bytes) -> RecordedChanges:
        times: dict[str, int] = {}
        saved: dict[str, int] = {}
        errors: dict[str, str] = {}
        chains: dict[str, list[Segment]] = {}
        gap, owner = "", None
        for line in output.decode(errors="replace").splitlines():
            match line.split(" "):
                case ["chain", location, name] if chain := parse_segment(name):
                    chains.setdefault(location, []).append(chain)
                case ["owner", *words]:
                    owner = "".join(words)
                case ["saved", location, time, *error] if time.isdecimal():
                    saved[location] = int(time)
                    errors |= {location: " ".join(error)} if any(error) else {}
                case [word, time, *cause] if time.isdecimal():
                    times[word] = int(time)
                    gap = " ".join(cause) or gap
        if not times.keys() >= {"now", "started"}:
            return RecordedChanges(None, chains, owner)
        ages = {word: times["now"] - time for word, time in times.items()}
        lag = {location: times["now"] - time for location, time in saved.items()}
        return RecordedChanges(
            Recorder(ages["started"], lag, errors, ages.get("waiting"), ages.get("gap"), gap), chains, owner
        )
