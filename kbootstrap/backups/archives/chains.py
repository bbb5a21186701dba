"""Choose a snapshot and the segments of changes that lead from it to a moment."""

import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.moments import SKEW, History
from kbootstrap.agent.storage.names import parse_segments
from kbootstrap.agent.storage.recency import Point, latest_first
from kbootstrap.backups.archives.manifest import Listing
from kbootstrap.backups.archives.moments import Moment, describe_time
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import Segment, unbroken_chains

_ROUNDING = timedelta(seconds=1)
"""A snapshot's time is rounded down by up to this much."""
_ROUND = timedelta(seconds=ROUND_SECONDS)
_SKEW = timedelta(milliseconds=SKEW)


@dataclass(frozen=True, slots=True)
class Chain:
    """A snapshot, and the segments to replay on it, in order."""

    snapshot: Listing
    segments: tuple[Segment, ...]


class Route(NamedTuple):
    """A chain that has yet to be fetched."""

    snapshot: BackupCopy
    segments: tuple[Segment, ...]


class ChainIndex:
    """The snapshots and segments that are available, with the links between them.

    With `lenient`, it also has the moments that are not offered, because the snapshot's keys or version may not fit.
    """

    def __init__(
        self, snapshots: Collection[BackupCopy], segments: Collection[Segment], *, lenient: bool = False
    ) -> None:
        self._segments = {segment.name: segment for segment in sorted(segments, key=_until, reverse=True)}
        self._parents: dict[str, Segment] = {}
        self._bases: dict[str, list[BackupCopy]] = {}
        copies = {copy.id: copy for copy in snapshots}
        for link in History(map(BackupCopy.snapshot, snapshots), self._segments, lenient=lenient).links:
            self._bases[str(link.segment)] = [copies[snapshot.id] for snapshot in reversed(link.snapshots)]
            if link.parent:
                self._parents[str(link.segment)] = self._segments[str(link.parent.segment)]

    def chain_to(self, moment: Moment) -> Route | None:
        """Return the best chain that reaches a moment; None if there is none."""
        if isinstance(moment, int):
            ends = [segment for segment in self._segments.values() if segment.after <= moment <= segment.last]
        else:  # a long segment is from a recorder that caught up, and has only the times of arrival
            covering = (
                segment for segment in self._segments.values() if segment.since - _SKEW <= moment <= segment.until
            )
            ends = sorted(covering, key=lambda segment: (segment.since > moment, segment.until - segment.since))
        return self._first_chain(ends, moment)

    def newest_chain(self, until: datetime | None = None) -> Route | None:
        """Return the chain with the latest data, or the one that ends last up to `until`; None if there is none."""
        if until:
            return self._first_chain([segment for segment in self._segments.values() if segment.until <= until], None)
        return self._first_chain([self._segments[end.name] for end in saved_states((), self._segments.values())], None)

    def _first_chain(self, ends: Sequence[Segment], moment: Moment | None) -> Route | None:
        visited: set[str] = set()
        for end in ends:
            path: list[Segment] = []
            segment: Segment | None = end
            while segment and segment.name not in visited:
                visited.add(segment.name)
                path.append(segment)
                for snapshot in self._bases.get(segment.name, ()):
                    if _precedes(snapshot, end.until if moment is None else moment):
                        return Route(snapshot, tuple(reversed(path)))
                segment = self._parents.get(segment.name)
        return None

    def rivals(self, chain: Route) -> list[Segment]:
        """Return the segments that another etcd cluster recorded at the same time as the end of a chain."""
        since, until = chain.segments[-3:][0].since + _SKEW, chain.segments[-1].until - _SKEW
        return [
            segment
            for segment in self._segments.values()
            # Only its last round counts: a recorder that has caught up did not run for the rest.
            if segment.cluster_id != chain.snapshot.cluster_id
            and since < segment.until
            and max(segment.since, segment.until - _ROUND) < until
        ]


def saved_states(snapshots: Iterable[BackupCopy], segments: Iterable[Segment]) -> list[Point]:
    """Return the snapshots and the ends of the segments, the one with the latest data first."""
    ends = map(Point.at_end_of, parse_segments(segment.name for segment in segments))
    return latest_first((*(copy.snapshot().point for copy in snapshots), *ends), time.time())


def describe_gaps(segments: Collection[Segment], since: datetime) -> Iterator[str]:
    """Describe the periods that no chain has, from a time on."""
    chains = unbroken_chains(History((), [segment.name for segment in segments], lenient=True))
    for previous, following in zip(accumulate(chains, partial(max, key=_until)), chains[1:], strict=False):
        if max(previous.until, since - timedelta(minutes=1)) < following.since:
            is_same = previous.cluster_id == following.cluster_id and previous.last < following.after
            revisions = f" (revisions {previous.last + 1} to {following.after})" if is_same else ""
            period = f"{describe_time(previous.until)} to {describe_time(following.since)}"
            yield f"the changes from {period}{revisions} are missing"


def _until(segment: Segment) -> datetime:
    return segment.until


def _precedes(snapshot: BackupCopy, moment: Moment) -> bool:
    """Whether a snapshot certainly has nothing from after the moment."""
    return snapshot.revision <= moment if isinstance(moment, int) else snapshot.created + _ROUNDING <= moment
