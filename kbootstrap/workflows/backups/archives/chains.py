"""Choose a snapshot and the segments of changes that lead from it to a moment. Pure functions."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import pairwise

from kbootstrap.facts.installed.changes import ROUND_SECONDS, Segment
from kbootstrap.workflows.backups.archives.manifest import Listing
from kbootstrap.workflows.backups.archives.moments import Moment, describe_time

_ROUNDING = timedelta(seconds=1)
"""A snapshot's time is rounded down by up to this much."""
_ROUND = timedelta(seconds=ROUND_SECONDS)
_SKEW = timedelta(seconds=2)
"""The tolerated difference between the hosts' clocks."""


@dataclass(frozen=True, slots=True)
class Chain:
    """A snapshot, and the segments to replay on it, in order."""

    snapshot: Listing
    segments: tuple[Segment, ...]


class ChainIndex:
    """The snapshots and segments that are available, with the links between them.

    A segment continues the one that ends at its starting time and revision. So two histories with the same revisions,
    as after a host was rolled back, never mix.
    """

    def __init__(self, snapshots: Collection[Listing], segments: Collection[Segment]) -> None:
        self._snapshots = sorted(snapshots, key=lambda snapshot: snapshot.made, reverse=True)
        self._previous: dict[Segment, Segment] = {}
        self._extent: dict[Segment, Segment] = {}
        """For each segment, the unbroken chain that ends with it."""
        ends: dict[tuple[object, ...], Segment] = {}
        for segment in sorted(segments, key=lambda segment: (segment.after, segment.name)):
            start = segment
            if previous := ends.get((segment.host, segment.cluster_id, segment.since, segment.after)):
                self._previous[segment], start = previous, self._extent[previous]
            self._extent[segment] = replace(segment, since=start.since, after=start.after)
            ends[segment.host, segment.cluster_id, segment.until, segment.last] = segment

    def chain_to(self, moment: Moment) -> Chain | None:
        """Return the best chain that reaches a moment; None if there is none."""
        if isinstance(moment, int):
            ends = sorted((one for one in self._extent if one.after <= moment <= one.last), key=_until, reverse=True)
        else:  # a long segment is from a recorder that caught up, and has only the times of arrival
            covering = (one for one in self._extent if one.since <= moment <= one.until)
            ends = sorted(covering, key=lambda one: one.until - one.since)
        return self._first_chain(ends, moment)

    def newest_chain(self, until: datetime | None = None) -> Chain | None:
        """Return the chain that ends last, optionally no later than `until`; None if there is none."""
        ends = (one for one in self._extent if until is None or one.until <= until)
        return self._first_chain(sorted(ends, key=_until, reverse=True), None)

    def _first_chain(self, ends: Sequence[Segment], moment: Moment | None) -> Chain | None:
        for end in ends:
            for snapshot in self._snapshots:
                is_base = self._extent[end].extends(snapshot.cluster_id, snapshot.revision, snapshot.made)
                if is_base and _precedes(snapshot, end.until if moment is None else moment):
                    segments = [end]
                    while segments[-1].after > snapshot.revision:
                        segments.append(self._previous[segments[-1]])
                    return Chain(snapshot, tuple(reversed(segments)))
        return None

    def rivals(self, chain: Chain) -> list[Segment]:
        """Return the segments that another etcd cluster recorded at the same time as the end of a chain."""
        since, until = chain.segments[-3:][0].since + _SKEW, chain.segments[-1].until - _SKEW
        return [
            one
            for one in self._extent
            # Only its last round counts: a recorder that has caught up did not run for the rest.
            if one.cluster_id != chain.snapshot.cluster_id
            and since < one.until
            and max(one.since, one.until - _ROUND) < until
        ]

    def gaps(self, since: datetime) -> Iterator[str]:
        """Describe the gaps between each host's chains, from a time on."""
        continued = set(self._previous.values())
        chains = (chain for end, chain in self._extent.items() if end not in continued)
        for one, following in pairwise(sorted(chains, key=lambda chain: (chain.host, chain.since))):
            if one.host == following.host and max(one.until, since - timedelta(minutes=1)) < following.since:
                is_same = one.cluster_id == following.cluster_id and one.last < following.after
                revisions = f" (revisions {one.last + 1} to {following.after})" if is_same else ""
                yield (
                    f"the changes of {one.host} from {describe_time(one.until)} to"
                    f" {describe_time(following.since)}{revisions} are missing, after {one.name}"
                )


def _until(segment: Segment) -> datetime:
    return segment.until


def _precedes(snapshot: Listing, moment: Moment) -> bool:
    """Whether a snapshot certainly has nothing from after the moment."""
    return snapshot.revision <= moment if isinstance(moment, int) else snapshot.made + _ROUNDING <= moment
