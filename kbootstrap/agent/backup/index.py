"""Reads what a location holds."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from kbootstrap.agent.backup.locations import Location, Target
from kbootstrap.agent.backup.signing import signature_faults
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.backup.vanished import record_vanished
from kbootstrap.agent.files import Json, content, parse_object, unix_time
from kbootstrap.agent.storage.moments import SAVING, History, Snapshot
from kbootstrap.agent.storage.names import BACKUP_ID, Origin, SegmentName, fork_of, owner_tag
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.system import write

CHAINS = ".chains"
"""The file with a target's chains, in the cache of its listing."""


class Backup(NamedTuple):
    """The files of one backup at a location, with their sizes. `made` and `host` are from its ID."""

    id: str
    made: int
    host: str
    sizes: dict[str, int]
    location: Location

    @property
    def is_complete(self) -> bool:
        """ID.json is written last and deleted first."""
        return f"{self.id}.json" in self.sizes

    @property
    def archive(self) -> str:
        return f"{self.id}.tar.age"

    def record(self, kind: str = "json") -> Json:
        """Return ID.json, or the newest record of a kind of check; empty if none can be parsed."""
        names = [name for name in self.sizes if name.endswith(".json") and name.split(".")[1] == kind]
        records = (parse_object(content(self.location.records / name)) for name in sorted(names, reverse=True))
        return max(records, key=lambda record: str(record.get("at", "")), default={})

    def expected(self, field: str) -> object:
        """Return what ID.json says about the archive: its `sha256` or `bytes`; None if that is damaged."""
        file = self.record().get("file")
        return file.get(field) if isinstance(file, dict) else None

    def snapshot(self) -> Snapshot:
        listing, rehearsed = self.record(), self.record("rehearsed").get("ok")
        is_damaged = (
            self.sizes.get(self.archive, "") != self.expected("bytes") or self.record("verified").get("ok") is False
        )
        etcd_id, uid, basis = (str(listing.get(key) or "") for key in ("cluster_id", "cluster_uid", "basis"))
        return Snapshot(
            revision=revision if isinstance(revision := listing.get("revision"), int) else 0,
            id=self.id,
            host=self.host,
            made=self.made,
            state="damaged" if is_damaged else "doubtful" if rehearsed is False or listing.get("problem") else "valid",
            is_rehearsed=rehearsed is True,
            is_base=listing.get("base") is True,
            origin=Origin(etcd_id, owner_tag(uid, fork_of(self.id)), basis),
            is_stale=listing.get("problem") == NO_QUORUM,
            is_confirmed=listing.get("confirmed") is True,
        )


def list_backups(cluster: str, location: Location) -> dict[str, Backup]:
    """Return the backups with a cluster's name, also unfinished ones, by ID and oldest first."""
    backups: dict[str, Backup] = {}
    for name, size in sorted(location.sizes().items()):
        match = BACKUP_ID.fullmatch(name.partition(".")[0])
        if match and match["cluster"] == cluster and "." in name:
            with suppress(ValueError):
                new = Backup(match[0], unix_time(match["stamp"]), match["host"], {}, location)
                backups.setdefault(new.id, new).sizes[name] = size
    return backups


def snapshots_of(backups: dict[str, Backup]) -> Iterator[Snapshot]:
    """Describe the complete backups."""
    return (backup.snapshot() for backup in backups.values() if backup.is_complete)


def index(source: Source, location: Location) -> tuple[dict[str, Backup], History]:
    """Read a location. Also cache a target's chains, and have the recorder replace a snapshot that they have lost."""
    config, state = source.config, State(source.config)
    backups = list_backups(config.cluster, location)
    complete = [backup.id for backup in backups.values() if backup.is_complete]
    forged = signature_faults(config, location, complete)  # they neither count nor expire
    snapshots = [snapshot for snapshot in snapshots_of(backups) if snapshot.id not in forged]
    if isinstance(location, Target) and location.is_append_only:
        history = _recent_history(source, location, snapshots)
    else:
        history = History(snapshots, location.segments(), config.owner())
    if isinstance(location, Target):
        record_vanished(config, location.records, location.path, complete, history.snapshots)
        write(str(location.records / CHAINS), "".join(f"{chain}\n" for chain in history.chains()))
        state.set(f"listed.{location.name}", int(time.time()))
    position = state.position() if state.has(f"based.{location.name}") else None
    if position and history.lacks_base(Origin(position.etcd_id, *source.tags())):
        state.require_snapshot(location.name)
    return backups, history


def _recent_history(source: Source, target: Target, snapshots: Sequence[Snapshot]) -> History:
    """Read the changes that retention would keep; an append-only target may have those of months.

    Its files are written in place, so the last of a chain may be truncated.
    """
    owner, limit = source.config.owner(), source.clock.earliest() - 3600 * source.config.changes_hours
    names = set(target.segments_from(max(0, History(snapshots, (), owner).window_start(limit) - SAVING)))
    while True:
        history = History(snapshots, names, owner)
        if not (truncated := damaged_segments(target, (link.segment for link in history.links if link.is_end))):
            return history
        names.difference_update(truncated)


def damaged_segments(location: Location, segments: Iterable[SegmentName]) -> dict[str, str]:
    """Read segments, and return the paths of those with another digest than their name has, by name."""
    wanted = {str(segment): segment.digest for segment in segments}
    paths = ((path.rpartition("/")[2], path, actual) for path, actual in location.segment_digests([*wanted]).items())
    return {name: path for name, path, actual in sorted(paths) if not actual.startswith(wanted[name])}
