"""Pure decisions: which snapshots and repositories of volumes stay. Times are Unix times in seconds."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import NamedTuple

from kbootstrap.agent.files import Json, unix_time
from kbootstrap.agent.storage.names import BACKUP_ID, owns
from kbootstrap.agent.storage.retention import PERIODS, period_of
from kbootstrap.agent.volumes.config import REPOSITORY_NAME

_DAY = 86400
_REACH = 7 * _DAY
"""This far from its backups, a volume is taken not to exist."""


class Snapshot(NamedTuple):
    """A restic snapshot, and the start of its run."""

    id: str
    time: int
    run: int


class Contents(NamedTuple):
    """What the indexes of a repository say together."""

    snapshots: list[Snapshot]
    owners: set[str]
    damage: set[bool]


class Listing(NamedTuple):
    """A target's indexes, the repositories that exist there, and the files of etcd's backups."""

    indexes: Iterable[Json]
    present: Collection[str]
    etcd_files: Iterable[str]


class Plan(NamedTuple):
    """The repositories to delete, the snapshots to forget by repository, and each volume's oldest intact backup."""

    delete: list[str]
    forget: dict[str, list[str]]
    since: dict[str, int]


def plan_retention(listing: Listing, existing: Collection[str], uid: str, keep: Mapping[str, int], now: float) -> Plan:
    """Apply the policy for the cluster `uid`, whose PersistentVolumes are `existing`."""
    plan, window = Plan([], {}, {}), now - 3600 * keep["window_hours"]
    moments = [*_etcd_moments(listing.etcd_files), *([window] if keep["window_hours"] else [])]
    for volume, repositories in _by_volume(listing.indexes).items():
        intact = [
            name for name, contents in repositories.items() if name in listing.present and not any(contents.damage)
        ]
        needed: set[str] = set()
        for names in (repositories, intact):
            snapshots = _oldest_first(snapshot for name in names for snapshot in repositories[name].snapshots)
            needed.update(_for_moments(snapshots, moments), _by_policy(snapshots, keep) if volume in existing else ())
            needed.update(snapshot.id for snapshot in snapshots if snapshot.time >= window)
        if snapshots:
            plan.since[volume] = snapshots[0].time
        for name, contents in repositories.items():
            own = _oldest_first(contents.snapshots)
            # Earlier releases recorded no cluster ID.
            is_owned = contents.owners <= ({uid, ""} if volume in existing or owns(uid, "") else {uid})
            unneeded = [snapshot.id for snapshot in own if snapshot.id not in needed]
            if not (is_owned and unneeded):
                continue
            kept = set(_by_policy(own, keep))
            if len(unneeded) == len(own) and own[-1].time < now - keep["orphan_days"] * _DAY:
                plan.delete.append(name)
            elif name in intact and (dropped := [snapshot for snapshot in unneeded if snapshot not in kept]):
                plan.forget[name] = dropped
    return plan


def _oldest_first(snapshots: Iterable[Snapshot]) -> list[Snapshot]:
    return sorted(snapshots, key=lambda snapshot: snapshot.time)


def _etcd_moments(files: Iterable[str]) -> Iterator[float]:
    for name in files:
        if name.endswith(".tar.age") and (match := BACKUP_ID.match(name)):
            with suppress(ValueError):
                yield unix_time(match["stamp"])


def _by_volume(indexes: Iterable[Json]) -> dict[str, dict[str, Contents]]:
    """Merge the indexes by volume and repository. Any node can write one, so malformed ones are skipped."""
    volumes: dict[str, dict[str, Contents]] = {}
    for index in sorted(indexes, key=lambda index: str(index.get("repository"))):
        with suppress(LookupError, TypeError, ValueError):
            snapshots = [
                Snapshot(entry["id"], unix_time(entry["time"]), unix_time(entry.get("run") or entry["time"]))
                for entry in index["snapshots"]
                if re.fullmatch("[0-9a-f]{64}", entry["id"])
            ]
            if re.fullmatch(REPOSITORY_NAME, name := index["repository"]):
                contents = volumes.setdefault(name.rpartition(".")[0], {}).setdefault(name, Contents([], set(), set()))
                contents.snapshots.extend(snapshots)
                contents.owners.add(str(index.get("cluster_uid") or ""))
                contents.damage.add(bool(index.get("damaged")))
    return volumes


def _by_policy(snapshots: Sequence[Snapshot], keep: Mapping[str, int]) -> Iterator[str]:
    yield from (snapshot.id for snapshot in snapshots[::-1][: keep["last"]])
    for kind in PERIODS:
        newest = {period_of(kind, snapshot.time): snapshot.id for snapshot in snapshots}
        yield from [*reversed(newest.values())][: keep[kind]]


def _for_moments(snapshots: Sequence[Snapshot], moments: Sequence[float]) -> Iterator[str]:
    """Yield what a restore would choose: the last snapshot or run that began by each moment, or else the first."""
    runs = [*accumulate((snapshot.run for snapshot in reversed(snapshots)), min)][::-1]
    for times in ([snapshot.time for snapshot in snapshots], runs) if snapshots else ():
        for moment in moments:
            if snapshots[0].time - _REACH <= moment <= snapshots[-1].time + _REACH:
                yield snapshots[max(0, bisect_right(times, moment) - 1)].id
