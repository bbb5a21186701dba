"""Serve a backup from a scratch etcd and API server, on this machine or on a host.

Rehearsals, looks into a backup and restores all go this way.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.backups.archives.backup_keys import backup_pki, keys_with_etcd_ca
from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.backups.archives.moments import replay_start
from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.serving.apiserver import read_objects, start_apiserver
from kbootstrap.backups.serving.etcd import (
    COMMAND_SECONDS,
    ETCD_BINARIES,
    TemporaryMember,
    require_contents,
    require_snapshot,
    start_member,
)
from kbootstrap.backups.serving.maintenance import save_compacted
from kbootstrap.backups.serving.placement import Equipped, NotRunnableHere, scratch_here, scratch_on
from kbootstrap.backups.serving.replay import replay
from kbootstrap.backups.serving.scratch import ScratchEnvironment
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.installed.kms import KmsFailures, failure_of
from kbootstrap.hosts.connect import connect_hosts, connect_reachable
from kbootstrap.kube.client import Client
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.kms import for_reading
from kbootstrap.transport.connection import Connection

APISERVER = "kube-apiserver"
SPARE_BYTES = 256 * 2**20
"""Space needed on a host for etcd's WAL, in addition to the binaries and three copies of the database."""
_KMS_HINT = "run the backup's KMS plugin, with the key of that time, on this machine or on all control-plane hosts"


@dataclass(frozen=True, slots=True)
class ScratchEtcd:
    """A scratch etcd with a backup's data. `keys` counts its keys; `hash_compared` is about the snapshot's hash."""

    scratch: ScratchEnvironment
    binaries: Mapping[str, Path]
    member: TemporaryMember
    pki: Pki
    revision: int
    keys: int
    hash_compared: bool


@contextmanager
def scratch_etcd(
    cluster: Cluster, backup: OpenBackup, emit: Sink, on: str | None = None, release: ReleaseSet | None = None
) -> Iterator[ScratchEtcd]:
    """Verify a backup's snapshot, start an etcd on it and replay the backup's changes. Raises BackupUnusable.

    `on` names the host to run it on; the default is this machine, or a control-plane host if it cannot run here.
    Without `release`, it has the versions that wrote the backup.
    """
    manifest, keys = backup.archive.manifest, keys_with_etcd_ca(backup.archive, 1)
    with reported_phase(emit, "keys"):
        pki = for_reading(backup_pki(keys, cluster.name), cluster.settings.kube_apiserver.kms)
    wanted = [
        *(ArtifactRef(name, manifest.etcd) for name in ETCD_BINARIES),
        ArtifactRef(APISERVER, manifest.kubernetes),
    ]
    wanted = [release.ref(ref.name) for ref in wanted] if release else wanted
    with ExitStack() as stack:
        yield serve_database(open_scratch(stack, cluster, on, wanted, backup, pki, emit), backup, pki, emit)


def serve_database(equipped: Equipped, backup: OpenBackup, pki: Pki, emit: Sink) -> ScratchEtcd:
    """Start an etcd with the backup's data, which stops with its scratch environment. Raises BackupUnusable."""
    (scratch, binaries), manifest, is_prepared = equipped, backup.archive.manifest, backup.prepared.exists()
    with reported_phase(emit, "snapshot"):
        database = scratch.add_file(backup.prepared if is_prepared else backup.archive.database)
        if not is_prepared:
            require_snapshot(scratch, binaries["etcdutl"], database, manifest)
    with reported_phase(emit, "etcd"):
        member = start_member(scratch, binaries, database, manifest, pki)
        hash_compared = not is_prepared and require_contents(member.client, manifest)
    if changes := None if is_prepared else backup.changes:
        with reported_phase(emit, "replay"):  # on a second member: the bump drops the history that the hash covers
            bump = replay_start(changes.revision) - manifest.revision
            member = start_member(scratch, binaries, database, manifest, pki, bump)
            replay(scratch, member, changes)
    etcd = ScratchEtcd(scratch, binaries, member, pki, *member.client.position(), hash_compared)
    if changes and backup.cache:
        save_database(etcd, backup, emit)
        version = scratch.run((binaries["etcdutl"], "version"), seconds=COMMAND_SECONDS)
        if f" {Version.parse(manifest.etcd).series}." in version:  # the backup's etcd cannot read a later format
            backup.cache.store(backup.prepared, changes)
    return etcd


def save_database(etcd: ScratchEtcd, backup: OpenBackup, emit: Sink) -> None:
    """Write `backup.prepared`, if it is missing. Call it before an API server adds objects of its own."""
    if not backup.prepared.exists():
        with reported_phase(emit, "compact"):
            save_compacted(etcd.member.client, backup.prepared.name)
            etcd.scratch.take_file(backup.prepared.name, backup.prepared)


def scratch_apiserver(etcd: ScratchEtcd, emit: Sink) -> Client:
    """Start an API server on a scratch etcd; it stops with that etcd. Raises Unproven."""
    keys = {paths.ENCRYPTION_CONFIG: etcd.pki.encryption.content}
    with reported_phase(emit, "apiserver"), _kms_aware(etcd.pki):
        if reason := missing_kms_plugin(etcd.scratch, etcd.pki):
            raise CommandFailed(reason, hint=_KMS_HINT)
        return start_apiserver(etcd.scratch, etcd.binaries[APISERVER], keys, etcd.pki, etcd.member, read_only=True)


def require_readable(etcd: ScratchEtcd, emit: Sink) -> tuple[Client, dict[str, int]]:
    """Start an API server and read every Secret. Return it, and the number of objects by kind. Raises Unproven."""
    api = scratch_apiserver(etcd, emit)
    with reported_phase(emit, "objects"), _kms_aware(etcd.pki):
        return api, read_objects(api)


def missing_kms_plugin(scratch: ScratchEnvironment, pki: Pki) -> str:
    """Say which KMS plugin of these keys does not work in a scratch environment; empty if all do."""
    for plugin in pki.encryption.plugins:
        fact = KmsFailures((plugin.socket,), confined=False)
        output = scratch.run(("sh", "-c", fact.command), seconds=COMMAND_SECONDS)
        if why := failure_of(plugin, fact.value(output.encode())):
            return why
    return ""


@contextmanager
def _kms_aware(pki: Pki) -> Iterator[None]:
    """Do not blame a backup that uses a KMS for decryption failures: the plugin may be at fault."""
    try:
        yield
    except Unproven as error:
        if not pki.encryption.plugins:
            raise
        raise CommandFailed(error.message, output=error.output, hint=_KMS_HINT) from error


def open_scratch(
    stack: ExitStack,
    cluster: Cluster,
    on: str | None,
    wanted: Sequence[ArtifactRef],
    backup: OpenBackup,
    pki: Pki,
    emit: Sink,
) -> Equipped:
    """Open a scratch environment until `stack` is closed. Raises InvalidInput for an unknown host."""
    with reported_phase(emit, "programs"):
        if on is None:
            try:
                here = stack.enter_context(scratch_here(cluster, wanted, emit))
                if not (reason := missing_kms_plugin(here[0], pki)):
                    return here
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
            raise InvalidInput(f"--host: there is no host named {on} in the inventory")
        needed = 3 * backup.archive.manifest.db_bytes + SPARE_BYTES
        return stack.enter_context(scratch_on(cluster, connection, wanted, needed, emit))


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
            " `backup rehearse` can use any host, with --host",
        )
    name, connection = list(connections.items())[-1]
    emit(Note(f"{reason}; rehearsing on {name} instead"))
    return connection
