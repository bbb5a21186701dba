"""Which backups exist, where they are stored, and the current recovery point."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any

from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import LOCAL, fork_of, owner_of, owns
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.storage.signatures import KeyFile
from kbootstrap.components.etcd.local_targets import local_directories
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy, BackupListing, LastRun, by_latest_data
from kbootstrap.facts.installed.changes import RecordedChanges, Recorder, Segment, from_milliseconds
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeRun
from kbootstrap.grouping import grouped
from kbootstrap.hosts.backup_program import BACKUPS, CHANGES, UNMOUNTED
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes

OVERDUE = 1.5
"""Multiple of the backup interval: if the newest backup is older, a scheduled one was missed."""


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
    windows: list[Window] = []
    for location, here in chains.items():
        for window in _merge(_windows(location, here, snapshots.get(location, ()))):
            twin = next((other for other in windows if _is_alike(other, window)), None)
            if twin is None:
                windows.append(window)
            else:
                windows[windows.index(twin)] = _combine(twin, window)
    return tuple(sorted(windows, key=lambda window: window.until, reverse=True))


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


def _is_alike(first: Window, other: Window) -> bool:
    return first.since == other.since and abs(first.until - other.until) <= _SAME


def _combine(first: Window, other: Window) -> Window:
    """The period that both have, at the locations of both."""
    return replace(min(first, other, key=lambda window: window.until), locations=first.locations + other.locations)


@dataclass(frozen=True, slots=True)
class StoredBackup:
    """A backup and the hosts and targets that store it. `bytes` is the size of the encrypted file."""

    id: str
    host: str
    created: datetime
    revision: int
    keys: int
    bytes: int
    valid: tuple[str, ...]
    damaged: Mapping[str, str]
    """What is wrong with each damaged copy, by location."""
    verified: str
    """When a copy was last verified successfully; empty if none has been since it was written."""
    rehearsed: BackupCheck | None
    doubt: str = ""
    """Why it is not offered, although its copies may be intact."""
    recipients: tuple[str, ...] = ()
    signer: str = ""
    """The trusted key that has signed it; empty if it is unverified."""
    forged: tuple[str, ...] = ()
    """The locations of the damaged copies that fail the check of their signature."""

    @property
    def is_stale(self) -> bool:
        """Whether its only flaw is that its etcd member had no quorum."""
        return self.doubt == NO_QUORUM

    @property
    def proven(self) -> bool:
        check = self.rehearsed
        return check is not None and check.ok and check.compared and check.volumes_proven


@dataclass(frozen=True, slots=True)
class OtherLine:
    """What the original, or another fork, has at a target. `newest` is the ID of its last backup, if it has one."""

    target: str
    fork: str
    is_ancestor: bool
    bytes: int
    newest: str
    deletion: str
    """The command that deletes all of it; empty for an ancestor that may still be running."""


@dataclass(frozen=True, slots=True)
class Overview:
    """All backups, newest first, and the result of each host's last run."""

    seen_at: datetime
    backups: tuple[StoredBackup, ...]
    runs: Mapping[str, LastRun]
    next: Mapping[str, str]
    revision: int | None
    """The current etcd revision; None if no member responds."""
    interval: timedelta | None = None
    """The longest interval between two scheduled backups; None without timers."""
    windows: tuple[Window, ...] = ()
    """The periods that continuous backups can restore, newest first."""
    recorders: Mapping[str, Recorder] = field(default_factory=dict)
    volumes: Mapping[str, VolumeRun] = field(default_factory=dict)
    """The result of each host's last backup of its volumes."""
    other_clusters: tuple[StoredBackup, ...] = ()
    """The backups of other clusters with this name, newest first."""
    ranking: tuple[str, ...] = ()
    """The IDs of `backups`, the one with the latest data first."""
    unmounted: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """What is not mounted, by host and target."""
    fork: str = ""
    """The ID of the cluster's fork; empty for an original."""
    other_lines: tuple[OtherLine, ...] = ()
    vanished: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The IDs of the backups that retention keeps, and that a target has lost lately, by its name."""
    key: KeyFile | None = None
    """The public part of the hosts' latest signing key."""

    @property
    def intact(self) -> list[StoredBackup]:
        """The backups with a valid copy, the one with the latest data first."""
        by_id = {stored.id: stored for stored in self.backups}
        return [by_id[name] for name in self.ranking if by_id[name].valid]

    @property
    def recovery_point(self) -> StoredBackup | None:
        """The backup with the latest data that has a valid copy, and no doubt about its contents."""
        return next((stored for stored in self.intact if not stored.doubt), None)

    @property
    def unreplaced_damage(self) -> list[tuple[StoredBackup, str]]:
        """The damaged copies, with their locations, that have no newer valid copy in the same location.

        Forged ones are left out: they may have any date.
        """
        replaced: set[str] = set()
        damaged = []
        for stored in self.backups:
            damaged += [
                (stored, location) for location in stored.damaged if location not in {*replaced, *stored.forged}
            ]
            replaced.update(stored.valid)
        return damaged

    def volume_backup_age(self, name: str) -> timedelta | None:
        """Return the age of the last good backup of the PersistentVolume `name`; None if no host knows of one."""
        volumes = (volume for run in self.volumes.values() for volume in run.volumes)
        times = [volume.saved_at for volume in volumes if volume.name == name and volume.saved_at]
        return timedelta(seconds=max(0, round((self.seen_at - max(times)).total_seconds()))) if times else None

    @property
    def volumes_behind(self) -> timedelta | None:
        """The age of the oldest among the volumes' last good backups; None without any."""
        times = [volume.saved_at for run in self.volumes.values() for volume in run.volumes if volume.saved_at]
        return self.seen_at - min(times) if times else None

    @property
    def overdue(self) -> bool:
        """Whether the schedule should have produced a newer valid backup."""
        point = self.recovery_point
        return (
            point is not None and self.interval is not None and self.seen_at - point.created > OVERDUE * self.interval
        )


def summarize(
    listings: Mapping[str, BackupListing],
    refreshed: str | None,
    members: Iterable[MemberStatus | None],
    now: datetime,
    changes: Mapping[str, RecordedChanges] = frozendict(),
) -> Overview:
    """Merge the hosts' backup listings. For targets, use only the listing of the `refreshed` host, if there is one."""
    copies: dict[str, dict[str, BackupCopy]] = {}
    others: dict[str, dict[str, BackupCopy]] = {}
    owners = {recorded.owner for recorded in changes.values() if recorded.owner is not None}
    for host, view in listings.items():
        for location, listed in view.locations.items():
            if location == LOCAL or refreshed in (None, host):
                for copy in listed:
                    theirs = owner_of(copy.cluster_uid, fork := fork_of(copy.id))
                    is_own = fork == view.fork and (not owners or any(owns(owner, theirs) for owner in owners))
                    (copies if is_own else others).setdefault(copy.id, {})[host if location == LOCAL else location] = (
                        copy
                    )
    chains = {
        host if location == LOCAL else location: segments
        for host, recorded in changes.items()
        for location, segments in recorded.chains.items()
        if location == LOCAL or refreshed == host  # a host's record of a target is only as new as its last listing
    }
    snapshots = {
        location: [by_location[location] for by_location in copies.values() if location in by_location]
        for location in chains
    }
    keys = (view.key for view in listings.values() if view.key)
    return Overview(
        seen_at=now,
        backups=_newest_first(copies),
        fork=max((view.fork for view in listings.values()), default=""),
        other_clusters=_newest_first(others),
        ranking=_ranking(copies, listings, now),
        vanished=_vanished([view for host, view in listings.items() if refreshed in (None, host)]),
        key=max(keys, key=lambda key: len(key.endorsements), default=None),
        runs={host: view.last_run for host, view in listings.items() if view.last_run is not None},
        next={host: view.next_run for host, view in listings.items()},
        revision=max((member.revision for member in members if member is not None), default=None),
        interval=max((view.max_interval for view in listings.values() if view.max_interval is not None), default=None),
        windows=restorable_windows(chains, snapshots),
        recorders={host: recorded.recorder for host, recorded in changes.items() if recorded.recorder},
    )


def _ranking(copies: Mapping[str, Mapping[str, BackupCopy]], hosts: Collection[str], now: datetime) -> tuple[str, ...]:
    """Sort the backups by their data. As in a restore, an unsigned one at a target never precedes a signed one."""
    listed = [(location, copy) for places in copies.values() for location, copy in places.items()]
    has_verified = any(copy.author.is_verified for _, copy in listed)
    preferred = {
        copy.id: copy
        for location, copy in reversed(listed)
        if location in hosts or copy.author.is_verified or not (has_verified or copy.author.fault)
    }
    others = {copy.id: copy for _, copy in listed if copy.id not in preferred}
    return (*by_latest_data(preferred.values(), now), *by_latest_data(others.values(), now))


def _vanished(listings: Collection[BackupListing]) -> dict[str, tuple[str, ...]]:
    lost = sorted({(target, name) for view in listings for target, names in view.vanished.items() for name in names})
    return {target: tuple(name for _, name in pairs) for target, pairs in grouped(lost, lambda pair: pair[0]).items()}


def _newest_first(copies: Mapping[str, Mapping[str, BackupCopy]]) -> tuple[StoredBackup, ...]:
    return tuple(
        sorted(map(_merge_copies, copies.values()), key=lambda backup: (backup.created, backup.id), reverse=True)
    )


def _merge_copies(by_location: Mapping[str, BackupCopy]) -> StoredBackup:
    genuine = [copy for copy in by_location.values() if not copy.author.fault] or [*by_location.values()]
    any_copy = genuine[0]
    records = [copy.rehearsed for copy in genuine if copy.rehearsed is not None]
    return StoredBackup(
        id=any_copy.id,
        host=any_copy.host,
        created=any_copy.created,
        revision=any_copy.revision,
        keys=any_copy.keys,
        bytes=max(copy.bytes for copy in by_location.values()),
        valid=tuple(location for location, copy in by_location.items() if copy.usable),
        damaged={location: _describe_damage(copy) for location, copy in by_location.items() if not copy.usable},
        verified=max(
            (copy.verified.at for copy in by_location.values() if copy.verified and copy.verified.ok), default=""
        ),
        rehearsed=max(records, key=lambda record: record.at, default=None),
        doubt=max(genuine, key=lambda copy: copy.rehearsed.at if copy.rehearsed else "").doubt,
        recipients=any_copy.recipients,
        signer=next((copy.author.signer for copy in genuine if copy.author.is_verified), ""),
        forged=tuple(location for location, copy in by_location.items() if copy.author.fault),
    )


def _describe_damage(copy: BackupCopy) -> str:
    if copy.author.fault:
        return copy.author.fault
    if not copy.complete:
        return "its file is missing" if copy.bytes == 0 else "its file has the wrong size"
    return copy.verified.error if copy.verified else ""


def backup_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts that `status` reads from a host."""
    if backs_up_volumes(cluster, host):
        yield LastVolumeRun()
    if host.is_etcd and cluster.settings.backup.on:
        yield BACKUPS
    if host.is_etcd and cluster.settings.backup.continuous:
        yield CHANGES
    if host.is_etcd and local_directories(cluster.settings.backup):
        yield UNMOUNTED


def backups_on_hosts(
    cluster: Cluster, facts: Mapping[str, Facts], members: Iterable[MemberStatus | None], now: datetime
) -> Overview | None:
    """Return the backups that the hosts know of, without querying the targets; None if backups are not enabled."""
    if not cluster.settings.backup.on:
        return None
    read = {host.name: facts[host.name] for host in cluster.etcd_members if host.name in facts}
    listings = {name: of_host[BACKUPS] for name, of_host in read.items()}
    changes = {name: of_host[CHANGES] for name, of_host in read.items() if cluster.settings.backup.continuous}
    volumes = {name: run for name, of_host in facts.items() if (run := of_host.get(LastVolumeRun(), None))}
    unmounted = {name: of_host.get(UNMOUNTED, {}) for name, of_host in read.items()}
    return replace(summarize(listings, None, members, now, changes), volumes=volumes, unmounted=unmounted)
