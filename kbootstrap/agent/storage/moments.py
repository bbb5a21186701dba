"""Which moments the backups at one location can restore. The hosts and the control machine both decide by this module.

A moment is restorable if an unbroken chain of segments leads to it from a valid snapshot of the same origin.
Times are Unix times in milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Literal, NamedTuple, TypeVar

from kbootstrap.agent.storage.names import DAMAGED, Origin, SegmentName, owns, parse_segments
from kbootstrap.agent.storage.recency import Point

SKEW = 2000
"""The tolerated difference between two hosts' times for one change."""
SAVING = 3_600_000
"""A snapshot's revision is older than its time, by as long as it took to save."""
_T = TypeVar("_T")


class Snapshot(NamedTuple):
    """A copy of a backup. `made` is in seconds; `is_base` says that it was taken to shorten the replay of changes."""

    revision: int
    id: str
    host: str
    made: int
    state: Literal["valid", "doubtful", "damaged"]
    is_rehearsed: bool
    is_base: bool
    origin: Origin
    is_stale: bool = False
    """Whether its member had no quorum. That makes it doubtful."""
    is_confirmed: bool = False

    @property
    def point(self) -> Point:
        """The state of etcd that it has."""
        return Point(self.made, self.revision, self.id, self.host, self.origin, self.is_stale, self.is_confirmed)

    @property
    def ready(self) -> int:
        """The first moment that it certainly precedes, since `made` is rounded down."""
        return 1000 * (self.made + 1)


class Link:
    """A segment in its chain: the segment in which it begins, and the snapshots that were taken during it."""

    def __init__(self, segment: SegmentName, parent: Link | None) -> None:
        self.segment, self.parent = segment, parent
        self.first: SegmentName = parent.first if parent else segment
        self.reach = segment.until
        """The end of the longest chain through it."""
        self.is_end = True
        self.snapshots: list[Snapshot] = []


class History:
    """The snapshots, and the chains among the files `names`.

    With `owner`, a cluster's ID, the backups of other clusters are ignored. `lenient` also accepts snapshots whose keys
    or version may not fit the changes. `joined` says that each name describes a whole chain.
    """

    def __init__(
        self,
        snapshots: Iterable[Snapshot],
        names: Collection[str],
        owner: str | None = None,
        *,
        lenient: bool = False,
        joined: bool = False,
    ) -> None:
        self._owner, self._lenient = owner, lenient
        self.snapshots = sorted(snapshot for snapshot in snapshots if self._is_own(snapshot))
        marked = {name.removesuffix(DAMAGED) for name in names if name.endswith(DAMAGED)}
        self.damaged = [*filter(self._is_own, parse_segments(marked))]
        self.links: list[Link] = []
        """By revision, so that each comes after its parent."""
        segments = filter(self._is_own, parse_segments(set(names) - marked))
        for segment, around in self._sweep(segments, lambda segment: segment.after):
            parent = None if joined else self._parent_of(segment, around)
            if parent and segment.last > parent.segment.last and segment.until >= parent.segment.until:
                parent.is_end = False
            self.links.append(Link(segment, parent))
        for link in reversed(self.links):
            if link.parent:
                link.parent.reach = max(link.parent.reach, link.reach)
        for snapshot, around in self._sweep(self.snapshots if lenient else self.valid, lambda one: one.revision):
            for link in around:
                if self._was_taken_during(snapshot, link):
                    link.snapshots.append(snapshot)

    @property
    def valid(self) -> list[Snapshot]:
        """The snapshots that are neither damaged nor in doubt."""
        return [snapshot for snapshot in self.snapshots if snapshot.state == "valid"]

    def window_start(self, limit: float) -> int:
        """Return the moment of the last valid snapshot up to a Unix time in seconds; 0 if there is none.

        The window of restorable moments begins there, so it does not advance while the cluster is down.
        """
        return max((snapshot.ready for snapshot in self.valid if snapshot.ready <= 1000 * limit), default=0)

    def chains(self) -> list[SegmentName]:
        """Return each unbroken chain as one segment."""
        ends = (link for link in self.links if link.is_end)
        return [link.segment._replace(since=link.first.since, after=link.first.after) for link in ends]

    def bases(self, cutoff: int = 0) -> dict[Link, Snapshot]:
        """Return the snapshot that each segment's moments from `cutoff` on need: the last before it, or the first."""
        chosen: dict[Link, Snapshot] = {}
        for link in self.links:
            inherited = [chosen[link.parent]] if link.parent in chosen else []
            if candidates := inherited + link.snapshots:
                chosen[link] = min(candidates, key=lambda base: (base.ready > cutoff, abs(base.ready - cutoff)))
        return chosen

    def windows(self) -> list[tuple[Snapshot, SegmentName]]:
        """Return the first snapshot and the last segment of each period of restorable moments."""
        bases = self.bases().items()
        return [(base, link.segment) for link, base in bases if link.is_end and base.ready <= link.segment.until]

    def lacks_base(self, origin: Origin) -> bool:
        """Whether the newest changes of an origin have no snapshot, and the next will have none either."""
        links = (link for link in self.links if link.segment.origin == origin)
        tip = max(links, key=lambda link: link.segment.until, default=None)
        if tip is None or tip in self.bases():
            return False
        return not any(snapshot.origin == origin and snapshot.revision >= tip.segment.after for snapshot in self.valid)

    def covered(self, segments: Iterable[SegmentName]) -> list[SegmentName]:
        """Select the segments whose changes are all in a chain of other hosts."""
        return [
            segment
            for segment, around in self._sweep(segments, lambda segment: segment.last)
            if any(
                self._overlaps(link, segment, segment.until) and link.first.after <= segment.after for link in around
            )
        ]

    def _sweep(self, items: Iterable[_T], revision: Callable[[_T], int]) -> Iterator[tuple[_T, list[Link]]]:
        """Yield the items by revision, each with the links that contain it. `links` may grow meanwhile."""
        around: list[Link] = []
        position = 0
        for item in sorted(items, key=revision):
            while position < len(self.links) and self.links[position].segment.after <= revision(item):
                around.append(self.links[position])
                position += 1
            around = [link for link in around if link.segment.last >= revision(item)]
            yield item, around

    def _is_own(self, backup: Snapshot | SegmentName) -> bool:
        return self._owner is None or owns(self._owner, backup.origin.owner)

    def _origin(self, segment: SegmentName) -> Origin:
        return Origin(segment.origin.etcd_id) if self._lenient else segment.origin

    def _overlaps(self, link: Link, segment: SegmentName, time: int) -> bool:
        """Whether another host recorded `link` at a time of `segment`. A cluster that went back repeats revisions."""
        other = link.segment
        is_peer = self._origin(other) == self._origin(segment) and other.host != segment.host
        return is_peer and other.since - SKEW <= time <= other.until + SKEW

    def _parent_of(self, segment: SegmentName, around: list[Link]) -> Link | None:
        """Choose the longest chain; in it, the exact predecessor, or else the shortest segment."""

        def is_exact(link: Link) -> bool:
            other = link.segment
            touches = (other.host, other.until, other.last) == (segment.host, segment.since, segment.after)
            return touches and self._origin(other) == self._origin(segment)

        return min(
            (link for link in around if is_exact(link) or self._overlaps(link, segment, segment.since)),
            key=lambda link: (link.first.after, -1 if is_exact(link) else link.segment.until - link.segment.since),
            default=None,
        )

    def _was_taken_during(self, snapshot: Snapshot, link: Link) -> bool:
        """A snapshot from after a chain's end does not count: it may be of another history."""
        segment = link.segment
        fits = self._origin(segment) in (snapshot.origin, Origin(snapshot.origin.etcd_id))
        return fits and segment.since - SKEW <= snapshot.ready <= min(segment.until + SAVING, link.reach + 1000)
