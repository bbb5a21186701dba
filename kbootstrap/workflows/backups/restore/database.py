"""Check, complete and inspect the snapshot of a restore in a scratch environment."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from kbootstrap.errors import CommandFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import Pki
from kbootstrap.workflows.backups.archives.archive import Archive
from kbootstrap.workflows.backups.archives.opening import OpenBackup
from kbootstrap.workflows.backups.restore.validation import (
    SPARE_BYTES,
)
from kbootstrap.workflows.backups.restore.volumes import stored_volumes
from kbootstrap.workflows.backups.serving.etcd import (
    ETCD_BINARIES,
    READ_SECONDS,
    Member,
    require_snapshot,
    start_member,
)
from kbootstrap.workflows.backups.serving.placement import Equipped, NotRunnableHere, scratch_here, scratch_on
from kbootstrap.workflows.backups.serving.replay import replay
from kbootstrap.workflows.backups.serving.scratch import ScratchEnvironment
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.hosts.restore_record import BUMP_REVISION
from kbootstrap.workflows.planning.artifacts import release_of


class _NeedsHost(CommandFailed):
    """Examining the snapshot would require temporary files on a host, which a dry run must not write."""


def check_snapshot(cluster: Cluster, archive: Archive, emit: Sink, *, dry_run: bool) -> None:
    """Check that the etcdutl version that will restore the snapshot reports the values in the manifest."""
    try:
        with _open_scratch(cluster, ["etcdutl"], archive.manifest.db_bytes, emit, dry_run) as (scratch, binaries):
            require_snapshot(scratch, binaries["etcdutl"], scratch.add_file(archive.database), archive.manifest)
    except _NeedsHost as error:
        emit(Note(f"the snapshot is not checked: {error}", level="warning"))


def with_changes(cluster: Cluster, backup: OpenBackup, pki: Pki, emit: Sink, *, dry_run: bool) -> Archive:
    """Replay the backup's changes into its snapshot file, and return the archive with a manifest to match."""
    archive = backup.archive
    if backup.changes is None:
        return archive
    with reported_phase(emit, "replay"):
        try:
            # With the bump, no replayed object gets a resourceVersion that a client has seen for other content.
            with _scratch_member(cluster, archive, pki, emit, dry_run=dry_run, bump=BUMP_REVISION) as (scratch, member):
                replay(scratch, member, pki, backup.changes)
                member.run_etcdctl(scratch, "snapshot", "save", str(scratch.path("replayed.db")), seconds=READ_SECONDS)
                scratch.take_file("replayed.db", archive.database)
        except _NeedsHost as error:
            emit(Note(f"the changes are not replayed: {error}", level="warning"))
    update = {"revision": backup.revision, "made": backup.at, "db_bytes": archive.database.stat().st_size}
    return replace(archive, manifest=archive.manifest.model_copy(update=update))


def backup_volumes(
    cluster: Cluster, archive: Archive, pki: Pki, emit: Sink, *, dry_run: bool
) -> dict[LocalVolume, bool]:
    """Read the backup's PersistentVolumes from a scratch etcd. Raises CommandFailed, Unproven, ValueError."""
    with reported_phase(emit, "volumes"), _scratch_member(cluster, archive, pki, emit, dry_run=dry_run) as started:
        return stored_volumes(*started)


@contextmanager
def _scratch_member(
    cluster: Cluster, archive: Archive, pki: Pki, emit: Sink, *, dry_run: bool, bump: int = 0
) -> Iterator[tuple[ScratchEnvironment, Member]]:
    """Run a scratch etcd of the inventory's version on the snapshot."""
    needed = 3 * archive.manifest.db_bytes + SPARE_BYTES
    with _open_scratch(cluster, ETCD_BINARIES, needed, emit, dry_run) as (scratch, binaries):
        yield scratch, start_member(scratch, binaries, scratch.add_file(archive.database), archive.manifest, pki, bump)


@contextmanager
def _open_scratch(
    cluster: Cluster, names: Sequence[str], data_bytes: int, emit: Sink, dry_run: bool
) -> Iterator[Equipped]:
    """Open a scratch environment with these binaries on this machine, or else on the first etcd host."""
    wanted = [release_of(cluster).ref(name) for name in names]
    with ExitStack() as stack:
        try:
            equipped = stack.enter_context(scratch_here(cluster, wanted, emit))
        except NotRunnableHere as error:
            if dry_run:
                raise _NeedsHost(f"{error.message}, and a dry run does not copy the snapshot to a host") from error
            host = cluster.etcd_members[0]
            emit(Note(f"{error.message}; checking the snapshot on {host.name} instead"))
            connection = stack.enter_context(connect_hosts(cluster, [host]))[host.name]
            equipped = stack.enter_context(scratch_on(cluster, connection, wanted, data_bytes, emit))
        yield equipped
