"""Check, complete and inspect the snapshot of a restore in a scratch environment."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from kbootstrap.errors import CommandFailed
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import Pki
from kbootstrap.private import private_dir
from kbootstrap.workflows.archives.archive import Archive
from kbootstrap.workflows.archives.opening import OpenBackup
from kbootstrap.workflows.converge.phases import reported_phase
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.planning.artifacts import fetch_artifacts, release_of
from kbootstrap.workflows.rehearsal.etcd import READ_SECONDS, Binaries, Member, require_snapshot, start_member
from kbootstrap.workflows.rehearsal.on_host import host_scratch
from kbootstrap.workflows.rehearsal.replay import replay
from kbootstrap.workflows.rehearsal.scratch import LocalScratch, ScratchEnvironment, why_not_runnable
from kbootstrap.workflows.restore.record import BUMP_REVISION
from kbootstrap.workflows.restore.validation import (
    SPARE_BYTES,
)
from kbootstrap.workflows.restore.volumes import stored_volumes


class _NeedsHost(CommandFailed):
    """Examining the snapshot would require temporary files on a host, which a dry run must not write."""


def check_snapshot(cluster: Cluster, archive: Archive, emit: Sink, *, dry_run: bool) -> None:
    """Check that the etcdutl version that will restore the snapshot reports the values in the manifest."""
    [etcdutl] = _binaries(cluster, emit, "etcdutl")
    needed = archive.manifest.db_bytes + etcdutl.stat().st_size
    try:
        with _open_scratch(cluster, etcdutl, needed, emit, dry_run=dry_run) as scratch:
            require_snapshot(scratch, scratch.add_file(etcdutl), scratch.add_file(archive.database), archive.manifest)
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
    *etcd_binaries, apiserver = _binaries(cluster, emit, "etcd", "etcdctl", "etcdutl", "kube-apiserver")
    needed = 3 * archive.manifest.db_bytes + SPARE_BYTES + sum(file.stat().st_size for file in etcd_binaries)
    with _open_scratch(cluster, etcd_binaries[-1], needed, ignore, dry_run=dry_run) as scratch:
        server, etcdctl, etcdutl = map(scratch.add_file, etcd_binaries)
        binaries = Binaries(server, etcdctl, etcdutl, apiserver)
        yield scratch, start_member(scratch, binaries, scratch.add_file(archive.database), archive.manifest, pki, bump)


def _binaries(cluster: Cluster, emit: Sink, *names: str) -> list[Path]:
    wanted = [release_of(cluster).ref(name) for name in names]
    found = fetch_artifacts(cluster, wanted, emit)
    return [found[ref].path for ref in wanted]


@contextmanager
def _open_scratch(
    cluster: Cluster, etcdutl: Path, needed_bytes: int, emit: Sink, *, dry_run: bool
) -> Iterator[ScratchEnvironment]:
    """Open a scratch environment on this machine, or on a host if this machine cannot run the hosts' binaries."""
    with private_dir() as directory, ExitStack() as stack:
        here = LocalScratch(directory)
        stack.callback(here.stop)
        reason = why_not_runnable(here, etcdutl)
        if not reason:
            yield here
            return
    if dry_run:
        raise _NeedsHost(f"{reason}, and a dry run does not copy the snapshot to a host")
    host = cluster.etcd_members[0]
    emit(Note(f"{reason}; checking the snapshot on {host.name} instead"))
    with connect_hosts(cluster, [host]) as connections, host_scratch(connections[host.name], needed_bytes) as scratch:
        yield scratch
