"""Continuous backups: the segments of etcd's changes that hosts record, and the state of a host's recorder."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import SegmentName, parse_segments, segment_path
from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

MAX_LAG_SECONDS = 60
"""The most that continuous backups may lose."""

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
        """The path in a target's directory of changes."""
        return segment_path(self.name)


def parse_segment(name: str) -> Segment | None:
    """Return the segment that a file name describes; None for any other file."""
    return next(map(_segment, parse_segments([name])), None)


def unbroken_chains(history: History) -> list[Segment]:
    """Return each chain of a history as one segment, oldest first."""
    return [*map(_segment, sorted(history.chains()))]


def _segment(name: SegmentName) -> Segment:
    since, until = from_milliseconds(name.since), from_milliseconds(name.until)
    return Segment(str(name), since, until, name.after, name.last, name.digest, name.origin.etcd_id, name.host)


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
    is_starting: bool = False
    """Whether a location has yet to receive its first change, and may still do so in time."""


@dataclass(frozen=True, slots=True)
class HostChanges(CommandFact[RecordedChanges]):
    """A fact that asks a host's backup script, `program`, for the state of continuous backups."""

    program: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"{self.program} show-changes")

    def value(self, output: bytes) -> RecordedChanges:
        times: dict[str, int] = {}
        saved: dict[str, int] = {}
        errors: dict[str, str] = {}
        chains: dict[str, list[Segment]] = {}
        gap, owner, is_awaited = "", None, False
        for line in output.decode(errors="replace").splitlines():
            match line.split(" "):
                case ["chain", location, name] if chain := parse_segment(name):
                    chains.setdefault(location, []).append(chain)
                case ["owner", *words]:
                    owner = "".join(words)
                case ["awaited", _]:
                    is_awaited = True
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
        recorder = Recorder(ages["started"], lag, errors, ages.get("waiting"), ages.get("gap"), gap)
        return RecordedChanges(recorder, chains, owner, is_awaited and not recorder.lagging)
