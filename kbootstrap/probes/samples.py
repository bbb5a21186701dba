"""Probe samples: the JSON lines that the prober writes, and their in-memory form.

A request is `[probe, serial, began, seconds]`, plus `error, retry_reason, maybe_executed` unless it succeeded at once
(see `exchange.Outcome`). A replica count is `["ready", at, count]`, and a rate limit change is `["limit", at, rate]`.
Times are CLOCK_MONOTONIC seconds, which all processes on a machine share.
"""

import json
import math
from array import array
from collections.abc import Iterable, Iterator, MutableSequence
from dataclasses import dataclass, field

from kbootstrap.probes.http.exchange import RequestOutcome
from kbootstrap.probes.kinds import RELAY

REPLICAS = "ready"
SEEN = "seen"
CUT = "cut"
LIMIT = "limit"


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed request. `maybe_executed` is true if the server may have executed it anyway."""

    serial: int
    began: float
    seconds: float
    reason: str
    maybe_executed: bool


@dataclass(frozen=True, slots=True)
class Retry:
    """A request that the client retried transparently, and the reason."""

    serial: int
    began: float
    seconds: float
    reason: str


@dataclass(slots=True)
class Track:
    """All requests of a probe. Successful ones are stored in parallel arrays, at 20 bytes each."""

    name: str
    serials: MutableSequence[int] = field(default_factory=lambda: array("I"))
    began: MutableSequence[float] = field(default_factory=lambda: array("d"))
    seconds: MutableSequence[float] = field(default_factory=lambda: array("d"))
    failures: list[Failure] = field(default_factory=list)
    retries: list[Retry] = field(default_factory=list)
    highest: int = -1
    """The highest serial number that has been seen."""

    @property
    def requests(self) -> int:
        return len(self.began) + len(self.failures)


@dataclass(slots=True)
class Samples:
    """All samples that a prober has written."""

    tracks: list[Track]
    replica_counts: list[tuple[float, int]] = field(default_factory=list)
    """The time of each replica count, and the number of ready replicas."""
    seen: dict[str, float] = field(default_factory=dict)
    """The time at which the watch reported each object."""
    interruptions: list[tuple[float, str]] = field(default_factory=list)
    """The time and reason of each interruption of the watch."""
    limits: list[tuple[float, float]] = field(default_factory=list)
    """The time and new value (requests per second) of each rate limit change. Empty in files from older releases."""

    def lowest_limit(self, since: float) -> float:
        """Return the lowest rate limit in effect at or after `since`; infinite if none is recorded."""
        before = [limit for at, limit in self.limits if at <= since]
        return min((*before[-1:], *(limit for at, limit in self.limits if at > since)), default=math.inf)


def sample_line(probe: int, serial: int, began: float, seconds: float, outcome: RequestOutcome) -> str:
    """Return the JSON line that records one request of probe number `probe`."""
    line = f"[{probe},{serial},{began:.6f},{seconds:.6f}"
    if not (outcome.error or outcome.retry_reason):
        return f"{line}]\n"
    return f"{line},{json.dumps(outcome.error)},{json.dumps(outcome.retry_reason)},{int(outcome.maybe_executed)}]\n"


def event_line(kind: str, at: float, value: str | float) -> str:
    """Return the JSON line for an event: a replica count, an object seen by the watch, a watch break or a new limit."""
    return f'["{kind}",{at:.6f},{json.dumps(value)}]\n'


def read_samples(names: Iterable[str], lines: Iterable[str]) -> Samples:
    """Parse the samples of the named probes. An incomplete last line is ignored."""
    samples = Samples([Track(name) for name in names])
    for line in lines:
        if not line.endswith("\n"):
            break
        kind, *values = json.loads(line)
        if kind == REPLICAS:
            samples.replica_counts.append((values[0], values[1]))
        elif kind == SEEN:
            samples.seen.setdefault(values[1], values[0])
        elif kind == CUT:
            samples.interruptions.append((values[0], values[1]))
        elif kind == LIMIT:
            samples.limits.append((values[0], values[1]))
        else:
            _add(samples.tracks[kind], *values)
    return samples


def sample_lines(samples: Samples) -> Iterator[str]:
    """Serialize samples into the lines that `read_samples` parses."""
    for number, track in enumerate(samples.tracks):
        moved = {move.serial: move.reason for move in track.retries}
        for serial, began, seconds in zip(track.serials, track.began, track.seconds, strict=True):
            yield sample_line(number, serial, began, seconds, RequestOutcome(retry_reason=moved.get(serial, "")))
        for failure in track.failures:
            outcome = RequestOutcome(failure.reason, moved.get(failure.serial, ""), failure.maybe_executed)
            yield sample_line(number, failure.serial, failure.began, failure.seconds, outcome)
    sightings = [(at, name) for name, at in samples.seen.items()]
    for kind, events in (
        (REPLICAS, samples.replica_counts),
        (SEEN, sightings),
        (CUT, samples.interruptions),
        (LIMIT, samples.limits),
    ):
        yield from (event_line(kind, at, value) for at, value in events)


def relayed_tracks(runs: Iterable[Samples], since: float, until: float) -> list[Track]:
    """Join the requests that consecutive probers sent through a relay in this period.

    A failure counts only if the relay itself responded throughout it, and afterward.
    """
    joined: dict[str, Track] = {}
    for run in runs:
        tracks = {track.name: track for track in run.tracks}
        relay = tracks.pop(RELAY)
        alive = max(relay.began, default=0.0)
        gaps = [(gap.began, gap.began + gap.seconds) for gap in relay.failures if gap.began < alive]
        for name, track in tracks.items():
            requests = [(began, seconds, "") for began, seconds in zip(track.began, track.seconds, strict=True)]
            for failure in track.failures:
                ended = failure.began + failure.seconds
                if ended <= alive and not any(start <= ended and failure.began <= end for start, end in gaps):
                    requests.append((failure.began, failure.seconds, failure.reason))
            whole = joined.setdefault(name, Track(name))
            for began, seconds, error in sorted(requests):
                if since <= began <= until:
                    _add(whole, whole.requests, began, seconds, error)
    return [track for track in joined.values() if track.requests]


def _add(
    track: Track, serial: int, began: float, seconds: float, error: str = "", moved: str = "", maybe: int = 0
) -> None:
    track.highest = max(track.highest, serial)
    if moved:
        track.retries.append(Retry(serial, began, seconds, moved))
    if error:
        track.failures.append(Failure(serial, began, seconds, error, bool(maybe)))
    else:
        track.serials.append(serial)
        track.began.append(began)
        track.seconds.append(seconds)
