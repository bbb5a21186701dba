"""Decrypt and verify a fetched backup."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime

from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.workflows.backups.archives.archive import Archive, open_archive
from kbootstrap.workflows.backups.archives.changes import Changes, read_changes
from kbootstrap.workflows.backups.archives.export import read_exported_keys
from kbootstrap.workflows.backups.archives.finding import BackupSelection, FoundBackup, find_backup
from kbootstrap.workflows.backups.archives.moments import Moment, describe_time
from kbootstrap.workflows.hosts.phases import reported_phase


@dataclass(frozen=True, slots=True)
class OpenBackup:
    """A decrypted snapshot from the location `where`, and the changes to replay on it to reach `moment`."""

    archive: Archive
    where: str
    changes: Changes | None = None
    moment: Moment | None = None

    @property
    def revision(self) -> int:
        """The etcd revision that the backup restores."""
        return self.changes.revision if self.changes else self.archive.manifest.revision

    @property
    def at(self) -> datetime:
        """The time of the backup's last change."""
        return self.changes.at if self.changes else self.archive.manifest.made

    def describe(self) -> str:
        """Say which moment the backup restores, with the time zone."""
        time = describe_time(self.moment if isinstance(self.moment, datetime) else self.at)
        last = f", written at {self.at.astimezone():%H:%M:%S}" if isinstance(self.moment, datetime) else ""
        changes = " and the changes recorded after it" if self.changes else ""
        return f"{time} (revision {self.revision}{last}: {self.archive.manifest.id}{changes})"


@contextmanager
def decrypt_backup(
    cluster: Cluster, found: FoundBackup, selection: BackupSelection, emit: Sink
) -> Iterator[OpenBackup]:
    """Decrypt and verify a fetched backup for the duration of the context. Raises BackupUnusable."""
    fetched, identity = found.fetched, selection.identity
    name = fetched.listing.cluster if fetched.listing.cluster in cluster.former_names else cluster.name
    with ExitStack() as stack:
        with reported_phase(emit, "decrypt"):
            keys = (
                read_exported_keys(selection.keys, identity, cluster.name, *cluster.former_names)
                if selection.keys
                else {}
            )
            archive = stack.enter_context(open_archive(fetched.directory, fetched.listing.id, identity, name, keys))
            changes = read_changes(found.chain, fetched.directory, identity, found.moment) if found.chain else None
        yield OpenBackup(archive, fetched.where, changes, found.moment)


@contextmanager
def open_backup(cluster: Cluster, selection: BackupSelection, emit: Sink) -> Iterator[OpenBackup]:
    """Fetch, decrypt and verify the selected backup. Raises InvalidInput or BackupUnusable."""
    with find_backup(cluster, selection, emit) as found, decrypt_backup(cluster, found, selection, emit) as backup:
        yield backup
