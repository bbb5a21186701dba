"""The periods in which continuous backups can restore any moment."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.moments import History
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.facts.installed.changes import Segment, from_milliseconds

_SAME = timedelta(seconds=3 * ROUND_SECONDS)
"""Locations whose periods end within this time of each other are listed together."""


@dataclass(frozen=True, slots=True)
class Window:
    """A period of which any moment can be restored from the backups at each of the `locations` alone."""

    since: datetime
    until: datetime
    first_revision: int
    last_revision: int
    locations: tuple[str, ...]


def restorable_windows(
    chains: Mapping[str, Iterable[Segment]], snapshots: Mapping[str, Collection[BackupCopy]]
) -> tuple[Window, ...]:
    """Return the restorable periods, newest first. Both arguments are by location: a host or a target."""
    found: list[Window] = []
    for location, here in chains.items():
        for window in _merge(_windows(location, here, snapshots.get(location, ()))):
            twin = next((other for other in found if _is_alike(other, window)), None)
            if twin is None:
                found.append(window)
            else:
                found[found.index(twin)] = _combine(twin, window)
    return tuple(sorted(found, key=lambda window: window.until, reverse=True))


def _windows(location: str, chains: Iterable[Segment], snapshots: Collection[BackupCopy]) -> Iterator[Window]:
    """Yield the part of each chain of changes from its oldest valid snapshot on."""
    history = History(map(BackupCopy.snapshot, snapshots), [chain.name for chain in chains], joined=True)
    for base, end in history.windows():
        yield Window(from_milliseconds(base.ready), from_milliseconds(end.until), base.revision, end.last, (location,))


def _merge(windows: Iterable[Window]) -> list[Window]:
    """Join the overlapping periods of one location, which different hosts recorded."""
    merged: list[Window] = []
    for window in sorted(windows, key=lambda window: window.since):
        if not merged or window.since > merged[-1].until:
            merged.append(window)
        elif window.until > merged[-1].until:
            merged[-1] = replace(merged[-1], until=window.until, last_revision=window.last_revision)
    return merged


def _is_alike(one: Window, other: Window) -> bool:
    return one.since == other.since and abs(one.until - other.until) <= _SAME


def _combine(one: Window, other: Window) -> Window:
    """The period that both have, at the locations of both."""
    return replace(min(one, other, key=lambda window: window.until), locations=one.locations + other.locations)
