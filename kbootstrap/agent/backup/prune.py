"""Deletes what the retention policy does not keep, and the changes for which the host has no space."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress

from kbootstrap.agent.backup.config import journal, report
from kbootstrap.agent.backup.index import index, list_backups
from kbootstrap.agent.backup.locations import Local, Location
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.storage.names import CHANGES, LOCAL, cluster_uid
from kbootstrap.agent.storage.recency import FUTURE_SECONDS
from kbootstrap.agent.storage.retention import Expired, expire
from kbootstrap.agent.system import Failure

NOT_PRUNED = "nothing was pruned"
_ABANDONED_SECONDS = 86400
"""The age at which another host's upload without its ID.json counts as abandoned."""


def prune(source: Source, location: Location, *, dry_run: bool = False) -> Expired:
    """Apply the policy, unless the location is append-only. The caller holds the lock. Raises Failure or OSError."""
    config, now = source.config, source.clock.earliest()
    if os.path.exists(config.identity) and not cluster_uid(config.identity):
        raise Failure(f"{config.identity} is damaged, so {NOT_PRUNED}; {source.remedy}")
    if config.signing_key and not config.key():
        raise Failure(f"{config.signing_key} is missing or damaged, so {NOT_PRUNED}; {source.remedy}")
    local = list_backups(config.cluster, Local(config)).values()
    own = {backup.id: backup.made for backup in local if backup.host == config.id_host and backup.is_complete}
    future = [name for name, made in own.items() if made > source.clock.now() + FUTURE_SECONDS]
    if future and not source.clock.is_confirmed():
        raise Failure(f"the clock was set back: {future[0]} is newer than the current time, so {NOT_PRUNED}")
    backups, history = index(source, location)
    if location.is_append_only:
        return Expired([], [])
    expired = expire(history, config.keep, int(now) - 3600 * config.changes_hours, now)
    abandoned = [
        name
        for backup in backups.values()
        if location.name != LOCAL and (backup.id in own or backup.made < now - _ABANDONED_SECONDS)
        for name in backup.sizes
        if name.endswith(".partial") or (name == backup.archive and not backup.is_complete)
    ]
    if not dry_run:
        announce_deletion(location, "has expired", expired.describe())
        announce_deletion(location, "is left from an unfinished upload", abandoned)
        location.delete_segments(expired.segments)
        location.delete([f"{name}.json" for name in expired.backups])
        rest = [file for name in expired.backups for file in backups[name].sizes if file != f"{name}.json"]
        location.delete(sorted({*rest, *abandoned}))
    return expired


def announce_deletion(location: Location, reason: str, names: Sequence[str]) -> None:
    """Log what is about to be deleted."""
    if lines := [f"{location.name}: deleting what {reason}: {name}" for name in names]:
        for line in lines:
            report(line)
        journal("\n".join(lines))


def surplus_segments(sizes: Mapping[str, int], limit: int, lacking: int) -> list[str]:
    """Choose the oldest segments beyond `limit` bytes, or enough to free `lacking` bytes if that is possible."""
    total = sum(sizes.values())
    if lacking < total:
        limit = min(limit, total - lacking)
    surplus = []
    for name in sorted(sizes) if total > limit else ():
        if total > 0.9 * limit:  # so that the next round does not break the chain again
            surplus.append(name)
            total -= sizes[name]
    return surplus


def limit_changes(source: Source, db_bytes: int) -> None:
    """Keep the host's segments within their limit, and out of the space of a snapshot, without which none expires."""
    config, sizes = source.config, {}
    for entry in os.scandir(config.path(CHANGES)):
        if entry.name.endswith(".gz.age"):
            with suppress(FileNotFoundError):
                sizes[entry.name] = entry.stat().st_size
    lacking = config.record_spare + 2 * db_bytes - shutil.disk_usage(config.directory).free
    if surplus := surplus_segments(sizes, config.changes_bytes, lacking):
        report(f"deleting the {len(surplus)} oldest segments of changes, for lack of space")
        Local(config).delete_segments(surplus)
        if not index(source, Local(config))[1].links:
            State(config).require_snapshot(LOCAL)
