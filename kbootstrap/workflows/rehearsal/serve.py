"""Serve a backup from a scratch etcd and API server, on this machine or on a host."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import Pki
from kbootstrap.private import private_dir
from kbootstrap.workflows.archives.backup_keys import backup_pki
from kbootstrap.workflows.archives.errors import Unproven
from kbootstrap.workflows.archives.manifest import Manifest
from kbootstrap.workflows.archives.opening import OpenBackup
from kbootstrap.workflows.converge.phases import reported_phase
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.planning.artifacts import fetch_artifacts
from kbootstrap.workflows.rehearsal.apiserver import Api, start_apiserver
from kbootstrap.workflows.rehearsal.etcd import (
    Binaries,
    Member,
    count_keys,
    require_contents,
    require_snapshot,
    start_member,
)
from kbootstrap.workflows.rehearsal.on_host import host_scratch
from kbootstrap.workflows.rehearsal.replay import replay
from kbootstrap.workflows.rehearsal.scratch import INCONCLUSIVE, LocalScratch, ScratchEnvironment, why_not_runnable

SPARE_BYTES = 512 * 2**20
"""Space needed on a host for the binaries and etcd's WAL, in addition to two copies of the database."""


@dataclass(frozen=True, slots=True)
class ScratchEtcd:
    """A scratch etcd with a backup's data. `keys` counts its keys; `hash_compared` is about the snapshot's hash."""

    scratch: ScratchEnvironment
    binaries: Binaries
    member: Member
    pki: Pki
    keys: int
    hash_compared: bool


@contextmanager
def scratch_etcd(cluster: Cluster, backup: OpenBackup, emit: Sink, on: str | None = None) -> Iterator[ScratchEtcd]:
    """Verify a backup's snapshot, start an etcd on it and replay the backup's changes. Raises BackupUnusable.

    `on` names the host to run it on; the default is this machine, if it can run the hosts' binaries.
    """
    manifest, pki = backup.archive.manifest, backup_pki(backup.archive.keys, cluster.name)
    with ExitStack() as stack:
        with reported_phase(emit, "programs"):
            local = _fetch_binaries(cluster, manifest, emit)
            on = on or _fallback_host(cluster, local, emit)
            scratch = stack.enter_context(_open_scratch(cluster, on, manifest))
            binaries, database = local.copy_to(scratch), scratch.add_file(backup.archive.database)
            if on and (reason := why_not_runnable(scratch, binaries.etcdutl)):
                raise CommandFailed(reason, host=on, hint=INCONCLUSIVE)
        with reported_phase(emit, "snapshot"):
            require_snapshot(scratch, binaries.etcdutl, database, manifest)
        with reported_phase(emit, "etcd"):
            member = start_member(scratch, binaries, database, manifest, pki)
            hash_compared = require_contents(scratch, member, manifest)
        if backup.changes:
            with reported_phase(emit, "replay"):
                replay(scratch, member, pki, backup.changes)
        yield ScratchEtcd(scratch, binaries, member, pki, count_keys(scratch, member), hash_compared)


def scratch_apiserver(etcd: ScratchEtcd, backup: OpenBackup, emit: Sink) -> Api:
    """Start an API server on a scratch etcd; it stops with that etcd. Raises Unproven."""
    with reported_phase(emit, "apiserver"), kms_aware(etcd.pki):
        keys = backup.archive.keys
        return start_apiserver(etcd.scratch, etcd.binaries.apiserver, keys, etcd.pki, etcd.member, read_only=True)


def _fallback_host(cluster: Cluster, binaries: Binaries, emit: Sink) -> str | None:
    """The host to rehearse on, a worker if there is one; None if this machine can run the binaries."""
    with private_dir() as directory:
        reason = why_not_runnable(LocalScratch(directory), binaries.etcdutl)
    if not reason:
        return None
    host = next((host for host in cluster.hosts if host.is_only_worker), cluster.control_planes[-1])
    emit(Note(f"{reason}; rehearsing on {host.name} instead (--on names another host)", level="warning"))
    return host.name


@contextmanager
def kms_aware(pki: Pki) -> Iterator[None]:
    """Do not blame a backup that uses a KMS for decryption failures: the KMS plugin may be missing."""
    try:
        yield
    except Unproven as error:
        if all(provider.kind != "kms" for providers in pki.encryption.rules.values() for provider in providers):
            raise
        hint = "the backup needs a KMS plugin: rehearse on a host that runs it, with --on"
        raise CommandFailed(error.message, output=error.output, hint=hint) from error


@contextmanager
def _open_scratch(cluster: Cluster, on: str | None, manifest: Manifest) -> Iterator[ScratchEnvironment]:
    """Open a scratch environment on this machine or on a host. Raises InvalidInput for an unknown host."""
    if on is None:
        with private_dir() as directory, ExitStack() as stack:
            scratch = LocalScratch(directory)
            stack.callback(scratch.stop)
            yield scratch
        return
    host = next((host for host in cluster.hosts if host.name == on), None)
    if host is None:
        raise InvalidInput(f"--on: there is no host named {on} in the inventory")
    needed = 2 * manifest.db_bytes + SPARE_BYTES
    with connect_hosts(cluster, [host]) as connections, host_scratch(connections[on], needed) as remote:
        yield remote


def _fetch_binaries(cluster: Cluster, manifest: Manifest, emit: Sink) -> Binaries:
    refs = [ArtifactRef(name, manifest.etcd) for name in ("etcd", "etcdctl", "etcdutl")]
    refs.append(ArtifactRef("kube-apiserver", manifest.kubernetes))
    artifacts = fetch_artifacts(cluster, refs, emit)
    return Binaries(*(artifacts[ref].path for ref in refs))
