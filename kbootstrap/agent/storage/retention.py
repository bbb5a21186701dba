"""Which snapshots and segments of a location stay. The hosts and the control machine both prune by this module.

Only valid snapshots count. A doubtful one stays as long as a valid one would, and a damaged one until there are
`last` newer moments with a valid one. Where dates and revisions contradict each other, the policy is applied to each
way of reading them, and whatever one of those needs stays.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from kbootstrap.agent.files import timestamp
from kbootstrap.agent.storage.moments import SKEW, History, Link, Snapshot
from kbootstrap.agent.storage.names import DAMAGED, parse_segments
from kbootstrap.agent.storage.recency import FUTURE_SECONDS, consistent_subsets, latest_first

PERIODS = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m"}
_SAME_MOMENT_SECONDS = 600
"""The snapshots that different hosts take for one run of the schedule are at most this far apart."""
_FORMER_BASIS_SECONDS = 86400


class Expired(NamedTuple):
    """The IDs of the backups to delete, newest first, and the names of the segments and markers, oldest first."""

    backups: list[str]
    segments: list[str]

    def describe(self) -> list[str]:
        """Return a line for each backup, and one for all changes."""
        ends = parse_segments(self.segments)[-1:]
        return [*self.backups, *(f"changes until {timestamp(end.until // 1000)}" for end in ends)]


def period_of(kind: str, seconds: int) -> str:
    """Name the hour, day, week or month of a Unix time, in UTC."""
    return time.strftime(PERIODS[kind], time.gmtime(seconds))


def expire(history: History, keep: Mapping[str, int], limit: float, now: float) -> Expired:
    """Apply a policy: the counts of `last` and of PERIODS, and the Unix time from which any moment stays restorable."""
    snapshots = sorted(history.snapshots, key=lambda snapshot: (snapshot.made, snapshot.id), reverse=True)
    valid = [snapshot for snapshot in snapshots if snapshot.state == "valid"]
    intact = {snapshot.point: snapshot for snapshot in snapshots if snapshot.state != "damaged"}
    cutoff = history.window_start(limit)
    bases = history.bases(cutoff)
    links = _needed_links(history, bases, cutoff)
    kept = {
        *(snapshot for reading in _readings(snapshots, now) for snapshot in _by_policy(reading, keep)),
        *(intact[point] for point in latest_first(intact, now)[:1]),
        max(valid, key=lambda snapshot: snapshot.revision, default=None),
        next((snapshot for snapshot in valid if snapshot.is_rehearsed), None),
        *map(bases.get, links),
        *_before_basis_changes(valid, now),
    }
    if links:  # also the snapshots before the first of them: a listing may have omitted a segment
        kept.update(_inside_window(history, [snapshot for snapshot in reversed(valid) if snapshot.ready >= cutoff]))
    names = [str(link.segment) for link in history.links if link not in links]
    names += [f"{segment}{end}" for segment in history.damaged if segment.until < cutoff for end in ("", DAMAGED)]
    return Expired([snapshot.id for snapshot in snapshots if snapshot not in kept], sorted(names))


def kept_by_policy(snapshots: Iterable[Snapshot], keep: Mapping[str, int]) -> Iterator[Snapshot]:
    """Yield the snapshots that the counts of a policy keep by their dates alone. `expire` keeps at least these."""
    return _by_policy(sorted(snapshots, key=lambda snapshot: (snapshot.made, snapshot.id), reverse=True), keep)


def _readings(snapshots: Sequence[Snapshot], now: float) -> Iterator[list[Snapshot]]:
    """Yield the groups in which snapshots may displace each other. Those from the future displace none of the past."""
    yield [snapshot for snapshot in snapshots if snapshot.made > now + FUTURE_SECONDS]
    yield (past := [snapshot for snapshot in snapshots if snapshot.made <= now + FUTURE_SECONDS])
    for points in consistent_subsets(snapshot.point for snapshot in past if snapshot.state != "damaged"):
        yield [snapshot for snapshot in past if snapshot.point in points]


def _by_policy(snapshots: Sequence[Snapshot], keep: Mapping[str, int]) -> Iterator[Snapshot]:
    yield from _last(snapshots, keep.get("last", 0))
    for kind in PERIODS:
        yield from _by_period(snapshots, kind, keep.get(kind, 0))


def _last(snapshots: Sequence[Snapshot], count: int) -> Iterator[Snapshot]:
    """Yield the snapshots of the newest moments. At a target, several hosts have one for each."""
    moment: dict[str, int] = {}
    for snapshot in snapshots:
        is_same = (
            snapshot.host not in moment
            and 0 <= max(moment.values(), default=-1) - snapshot.made <= _SAME_MOMENT_SECONDS
        )
        if snapshot.state == "valid" and is_same:
            moment[snapshot.host] = snapshot.made
            yield snapshot
        elif count:
            yield snapshot
            if snapshot.state == "valid":
                moment, count = {snapshot.host: snapshot.made}, count - 1
        elif snapshot.state == "valid":
            return


def _by_period(snapshots: Sequence[Snapshot], kind: str, count: int) -> Iterator[Snapshot]:
    """Yield the newest valid snapshot of each period, and the newest doubtful one if that is newer."""
    periods: dict[str, set[str]] = {"valid": set(), "doubtful": set()}
    for snapshot in (snapshot for snapshot in snapshots if snapshot.state in periods):
        period = period_of(kind, snapshot.made)
        if len(periods["valid"]) < count and period not in periods["valid"] and period not in periods[snapshot.state]:
            periods[snapshot.state].add(period)
            yield snapshot


def _before_basis_changes(newest_first: Sequence[Snapshot], now: float) -> Iterable[Snapshot]:
    """Select each host's last snapshot with earlier keys or another version, for a day.

    It is the way back from a rotation or an upgrade, whose own snapshots would displace it within minutes.
    """
    recent = [snapshot for snapshot in newest_first if abs(now - snapshot.made) < _FORMER_BASIS_SECONDS]
    former = (snapshot for snapshot in reversed(recent) if snapshot.origin.basis != recent[0].origin.basis)
    return {(snapshot.host, snapshot.origin.basis): snapshot for snapshot in former}.values()


def _needed_links(history: History, bases: Mapping[Link, Snapshot], cutoff: int) -> set[Link]:
    """Select the segments from `cutoff` on, and those between them and their snapshots."""
    needed = {link for link in history.links if link.segment.until + SKEW >= cutoff}
    for link in reversed(history.links):
        if link in needed and link.parent and link.parent in bases and bases[link] == bases[link.parent]:
            needed.add(link.parent)
    return needed


def _inside_window(history: History, oldest_first: Sequence[Snapshot]) -> Iterator[Snapshot]:
    """Bases bound the replay; a snapshot of an unknown basis may have new keys; one a day advances the cutoff."""
    attached, day = {snapshot for link in history.links for snapshot in link.snapshots}, ""
    for snapshot in oldest_first:
        previous, day = day, period_of("daily", snapshot.made)
        if snapshot.is_base or (not snapshot.origin.basis and snapshot in attached) or day != previous:
            yield snapshot
