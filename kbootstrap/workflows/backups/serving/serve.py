"""Serve a backup from a scratch etcd and API server, on this machine or on a host."""

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import ETCD_CA
from kbootstrap.pki.issue import create_ca
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups.archives.backup_keys import backup_pki
from kbootstrap.workflows.backups.archives.errors import Unproven
from kbootstrap.workflows.backups.archives.manifest import Manifest
from kbootstrap.workflows.backups.archives.opening import OpenBackup
from kbootstrap.workflows.backups.serving.apiserver import Api, start_apiserver
from kbootstrap.workflows.backups.serving.etcd import (
    ETCD_BINARIES,
    Member,
    count_keys,
    require_contents,
    require_snapshot,
    start_member,
)
from kbootstrap.workflows.backups.serving.placement import Equipped, NotRunnableHere, scratch_here, scratch_on
from kbootstrap.workflows.backups.serving.replay import replay
from kbootstrap.workflows.backups.serving.scratch import ScratchEnvironment
from kbootstrap.workflows.hosts.access import connect_hosts, connect_reachable
from kbootstrap.workflows.hosts.phases import reported_phase

SPARE_BYTES = 256 * 2**20
"""Space needed on a host for etcd's WAL, in addition to the binaries and two copies of the database."""


@dataclass(frozen=True, slots=True)
class ScratchEtcd:
    """A scratch etcd with a backup's data. `keys` counts its keys; `hash_compared` is about the snapshot's hash."""

    scratch: ScratchEnvironment
    binaries: Mapping[str, Path]
    member: Member
    pki: Pki
    keys: int
    hash_compared: bool


@contextmanager
def scratch_etcd(cluster: Cluster, backup: OpenBackup, emit: Sink, on: str | None = None) -> Iterator[ScratchEtcd]:
    """Verify a backup's snapshot, start an etcd on it and replay the backup's changes. Raises BackupUnusable.

    `on` names the host to run it on; the default is this machine, or a control-plane host if it cannot run here.
    """
    manifest, keys = backup.archive.manifest, backup.archive.keys
    if cluster.settings.managed_by and paths.ETCD_CA_KEY not in keys:
        # The CA of an external etcd may be kept elsewhere. No data depends on it.
        ca = create_ca(ETCD_CA, cluster.name, datetime.now(UTC), 1)
        keys = {**keys, paths.ETCD_CA_CERTIFICATE: ca.certificate, paths.ETCD_CA_KEY: ca.key}
    pki = backup_pki(keys, cluster.name)
    with ExitStack() as stack:
        with reported_phase(emit, "programs"):
            scratch, binaries = _open_scratch(stack, cluster, on, manifest, emit)
            database = scratch.add_file(backup.archive.database)
        with reported_phase(emit, "snapshot"):
            require_snapshot(scratch, binaries["etcdutl"], database, manifest)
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
        keys, binary = backup.archive.keys, etcd.binaries["kube-apiserver"]
        return start_apiserver(etcd.scratch, binary, keys, etcd.pki, etcd.member, read_only=True)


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


def _open_scratch(stack: ExitStack, cluster: Cluster, on: str | None, manifest: Manifest, emit: Sink) -> Equipped:
    """Open a scratch environment until `stack` is closed. Raises InvalidInput for an unknown host."""
    wanted = [ArtifactRef(name, manifest.etcd) for name in ETCD_BINARIES]
    wanted.append(ArtifactRef("kube-apiserver", manifest.kubernetes))
    if on is None:
        try:
            return stack.enter_context(scratch_here(cluster, wanted, emit))
        except NotRunnableHere as error:
            reason = error.message
        try:
            connection = _fallback_host(stack, cluster, reason, emit)
        except CommandFailed:
            with suppress(NotRunnableHere):
                return stack.enter_context(scratch_here(cluster, wanted, emit, may_build=True))
            raise
    elif hosts := [host for host in cluster.hosts if host.name == on]:
        connection = stack.enter_context(connect_hosts(cluster, hosts))[on]
    else:
        raise InvalidInput(f"--on: there is no host named {on} in the inventory")
    return stack.enter_context(scratch_on(cluster, connection, wanted, 2 * manifest.db_bytes + SPARE_BYTES, emit))


def _fallback_host(stack: ExitStack, cluster: Cluster, reason: str, emit: Sink) -> Connection:
    """Connect to the last reachable control-plane host; never to a worker, which must not get the cluster's keys.

    Raises CommandFailed if there is none.
    """
    connections, failures = stack.enter_context(connect_reachable(cluster, cluster.control_planes))
    if not connections:
        raise CommandFailed(
            f"{reason}, and no control-plane host can be reached to read the backup on",
            output="\n".join(f"{name}: {error.message}" for name, error in failures.items()),
            hint="run this on a Linux machine, after `kbootstrap artifacts fetch -i INVENTORY`;"
            " `backup rehearse` can use any host, with --on",
        )
    name, connection = list(connections.items())[-1]
    emit(Note(f"{reason}; rehearsing on {name} instead"))
    return connection
