"""Which backup has the latest data. The hosts and the control machine both decide by this module.

Dates do not tell: a member without quorum saves old data under a new date, and a clock may be wrong. Revisions do, but
only within one *history*, the life of one etcd cluster: a restore raises them, and makes the content older.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from kbootstrap.agent.storage.names import Origin, SegmentName

NO_QUORUM = "its etcd member had no quorum, so it may lack the cluster's latest writes"
"""The `problem` in the manifest of a stale backup. Earlier releases let no backup with a problem displace another."""
FUTURE_SECONDS = 600
"""A backup that is dated further ahead was dated by a wrong clock."""


class Point(NamedTuple):
    """A saved state of etcd: a snapshot, or the end of a segment. `time` is a Unix time in seconds."""

    time: float
    revision: int
    name: str
    host: str
    origin: Origin
    is_stale: bool = False
    is_confirmed: bool = False
    """Whether it is known to be the cluster's state at its time."""

    @classmethod
    def at_end_of(cls, segment: SegmentName) -> Point:
        """Return the last state in a segment."""
        return cls(segment.until / 1000, segment.last, str(segment), segment.host, segment.origin)


def latest_first(points: Iterable[Point], now: float) -> list[Point]:
    """Sort points by the age of their data: the history that was in use last comes first, by revision."""

    def is_trusted(point: Point) -> bool:
        return not point.is_stale and point.time <= now + FUTURE_SECONDS

    histories = [(history, [*filter(is_trusted, history)]) for history in _histories(points)]
    highest = max((point.revision for _, trusted in histories for point in trusted), default=0)

    def last_use(history: Sequence[Point], trusted: Sequence[Point]) -> float:
        if trusted:
            since = _last_rollback(trusted)
            return max(point.time for point in _advancing([point for point in trusted if point.time >= since]))
        # Either the cluster has just been restored, or this is a host that the restore has abandoned.
        return history[0].time if history[-1].revision > highest else 0

    histories.sort(key=lambda pair: (last_use(*pair), pair[0][-1]), reverse=True)
    return [point for history, trusted in histories for point in _by_revision(history, trusted)]


def consistent_subsets(points: Iterable[Point]) -> tuple[set[Point], set[Point]]:
    """Resolve the contradictions between dates and revisions in both ways, and return the points that remain.

    The first set lacks those with nothing new at their date: of a member without quorum, or of a fast clock. The
    second lacks those with a higher revision than a later one: of a slow clock.
    """
    advancing: set[Point] = set()
    preceding: set[Point] = set()
    for history in _histories(points):
        advancing.update(_advancing(history))
        lowest = float("inf")
        for point in reversed(history):
            if point.revision <= lowest:
                preceding.add(point)
                lowest = lowest if point.is_stale else point.revision
    return advancing, preceding


def _histories(points: Iterable[Point]) -> list[list[Point]]:
    """Group points by history, oldest first. A recreated cluster has its predecessor's etcd ID, but another owner."""
    histories: dict[tuple[str, str], list[Point]] = {}
    for point in sorted(set(points)):
        etcd_id, owner, basis = point.origin
        histories.setdefault((etcd_id, owner or basis or point.name), []).append(point)
    return [*histories.values()]


def _advancing(oldest_first: Sequence[Point]) -> Iterator[Point]:
    """Yield the points with a higher revision than all before them."""
    highest = -1
    for point in oldest_first:
        if point.revision > highest:
            highest = point.revision
            yield point


def _by_revision(history: Sequence[Point], trusted: Sequence[Point]) -> list[Point]:
    since = _last_rollback(trusted)
    return sorted(
        history, key=lambda point: (point.time >= since, point.revision, not point.is_stale, point), reverse=True
    )


def _last_rollback(oldest_first: Sequence[Point]) -> float:
    """Return when etcd's data was set back under the same ID, as by snapshots of the disks; 0 if it was not.

    Revisions also fall after a clock was wrong. So those of confirmed points must, or of two hosts, or of the only one.
    """
    confirmed = [point for point in oldest_first if point.is_confirmed]
    dates, times = [point.time for point in confirmed], []
    for point in confirmed:  # those that are close in time may have overtaken each other
        count = bisect_left(dates, point.time - FUTURE_SECONDS)
        if count and point.revision < confirmed[count - 1].revision:
            times.append(point.time)
    previous: dict[str, int] = {}
    falls: dict[str, float] = {}
    for point in oldest_first:
        if point.revision < previous.get(point.host, 0):
            falls[point.host] = point.time
        previous[point.host] = point.revision
    if falls and len(falls) >= min(2, len(previous)):
        times.append(min(sorted(falls.values())[-2:]))
    return max(times, default=0)
