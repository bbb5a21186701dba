"""Decrypt and verify a fetched backup."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.backups.archives.age import derive_key
from kbootstrap.backups.archives.archive import Archive, open_archive
from kbootstrap.backups.archives.changes import Changes, read_changes
from kbootstrap.backups.archives.export import read_exported_keys
from kbootstrap.backups.archives.finding import BackupSelection, FoundBackup, find_backup
from kbootstrap.backups.archives.moments import Moment, describe_time, refuse_time_of_day
from kbootstrap.backups.archives.replay_cache import CacheEntry
from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.events import Sink, reported_phase
from kbootstrap.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class OpenBackup:
    """A decrypted snapshot from the location `where`, and the changes to replay on it to reach `moment`."""

    archive: Archive
    where: str
    changes: Changes | None = None
    moment: Moment | None = None
    cache: CacheEntry | None = None
    newest: datetime | None = None
    """The time of the last snapshot in its line, if that was looked up."""

    @property
    def prepared(self) -> Path:
        """The database to restore, with the changes and without alarms. It exists once it was saved, or was cached."""
        return self.archive.directory / "prepared.db"

    @property
    def revision(self) -> int:
        """The etcd revision that the backup restores."""
        return self.changes.revision if self.changes else self.archive.manifest.revision

    @property
    def at(self) -> datetime:
        """The time of the backup's last change."""
        return self.changes.at if self.changes else self.archive.manifest.made

    @property
    def line_written(self) -> datetime:
        """When its cluster is last known to have saved data."""
        return max(self.at, self.newest or self.at)

    def narrow(self, selection: BackupSelection) -> BackupSelection:
        """Return the selection of the volumes of this backup's line."""
        return replace(selection, forks=self.archive.manifest.forks)

    def describe(self) -> str:
        """Say which moment the backup restores, with the time zone."""
        time = describe_time(self.moment if isinstance(self.moment, datetime) else self.at)
        last = f", written at {self.at.astimezone():%H:%M:%S}" if isinstance(self.moment, datetime) else ""
        changes = " and the changes recorded after it" if self.changes else ""
        return f"{time} (revision {self.revision}{last}: {self.archive.manifest.id}{changes})"


@contextmanager
def decrypt_backup(
    cluster: Cluster, located: FoundBackup, selection: BackupSelection, emit: Sink, *, cached: bool = True
) -> Iterator[OpenBackup]:
    """Decrypt and verify a fetched backup for the duration of the context. Raises BackupUnusable.

    Without `cached`, the changes are read even if an earlier command has replayed them.
    """
    fetched, identity = located.fetched, selection.identity
    name = fetched.listing.cluster if fetched.listing.cluster in cluster.former_names else cluster.name
    chain = located.chain
    if chain and selection.to and selection.backup_id == LATEST:
        refuse_time_of_day(selection.to, chain.snapshot.made, datetime.now(UTC))
    keys = read_exported_keys(selection.keys, identity, cluster.name, *cluster.former_names) if selection.keys else {}
    with ExitStack() as stack:
        with reported_phase(emit, "decrypt"):
            archive = stack.enter_context(open_archive(fetched.directory, fetched.listing.id, identity, name, keys))
        backup = OpenBackup(archive, fetched.where, moment=located.moment, newest=located.newest)
        if chain:
            pieces = (fetched.listing.file.sha256, *(segment.name for segment in chain.segments), str(located.moment))
            cache = CacheEntry(derive_key(identity, " ".join(pieces))) if cached else None
            with reported_phase(emit, "changes"):
                changes = cache.load(backup.prepared) if cache else None
                changes = changes or read_changes(chain, fetched.directory, identity, located.moment)
            backup = replace(backup, changes=changes, cache=cache)
        yield backup


@contextmanager
def open_backup(cluster: Cluster, selection: BackupSelection, emit: Sink) -> Iterator[OpenBackup]:
    """Fetch, decrypt and verify the selected backup. Raises InvalidInput or BackupUnusable."""
    with find_backup(cluster, selection, emit) as located, decrypt_backup(cluster, located, selection, emit) as backup:
        yield backup
