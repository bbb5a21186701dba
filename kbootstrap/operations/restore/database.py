"""Serve the database of a restore with the versions and keys that the cluster will have, before that is stopped."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.serving.etcd import ETCD_BINARIES
from kbootstrap.backups.serving.placement import NotRunnableHere, scratch_here
from kbootstrap.backups.serving.serve import (
    APISERVER,
    ScratchEtcd,
    missing_kms_plugin,
    open_scratch,
    require_readable,
    save_database,
    serve_database,
)
from kbootstrap.components.control_plane.etcd import quota_bytes
from kbootstrap.errors import Advice, InvalidInput, KbootstrapError
from kbootstrap.events import Note
from kbootstrap.kube.client import Client
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.kms import for_reading
from kbootstrap.planning.artifacts import release_of

_MIN_SHARE_IN_USE = 0.8
_MAX_SHARE_OF_QUOTA = 0.5
"""A larger snapshot is compacted in any case, since much of what it uses may be history."""


@contextmanager
def served(
    run: Run, backup: OpenBackup, pki: Pki, *, force: bool = False
) -> Iterator[tuple[ScratchEtcd | None, Client | None]]:
    """Write `backup.prepared`, read its Secrets, and yield its etcd and API server. Raises BackupUnusable.

    A dry run copies nothing to a host, so it leaves out what cannot run on this machine. Nor is there an API server
    without the KMS plugin, which new hosts may start only with their apiservers, or with `force`.
    """
    cluster, emit, reason = run.cluster, run.emit, "--skip-validation skips that" if force else ""
    pki = for_reading(pki, cluster.settings.kube_apiserver.kms)
    only_etcd = [*map(release_of(cluster).ref, ETCD_BINARIES)]
    wanted = only_etcd if force else [*only_etcd, release_of(cluster).ref(APISERVER)]
    with ExitStack() as stack:
        equipped = None if run.dry_run else open_scratch(stack, cluster, None, wanted, backup, pki, emit)
        for refs in (wanted, only_etcd):
            try:
                equipped = equipped or stack.enter_context(scratch_here(cluster, refs, emit))
            except NotRunnableHere as error:
                reason = f"{error.message}, and a dry run does not copy the backup to a host"
        if equipped is None:
            emit(Note(f"the database is not checked: {reason}", level="warning"))
            yield None, None
            return
        etcd = serve_database(equipped, backup, pki, emit)
        if _needs_no_compaction(etcd, backup, quota_bytes(cluster)):
            backup.prepared.symlink_to(backup.archive.database)
        save_database(etcd, backup, emit)
        if reason := reason or missing_kms_plugin(etcd.scratch, pki):
            emit(Note(f"the backup's objects and Secrets are not checked: {reason}", level="warning"))
            yield etcd, None
            return
        try:
            api, _ = require_readable(etcd, emit)
        except KbootstrapError as error:
            anyway = Advice(
                "{} restores it anyway, and the API may then not start", (*run.request.arguments, "--skip-validation")
            )
            error.hint = error.hint + "; " + anyway if error.hint else anyway
            raise
        yield etcd, api


def require_served_objects(run: Run, api: Client | None, option: str) -> None:
    """Raise InvalidInput if `served` has no API server, which this option needs. A dry run goes on without it."""
    if api is None and not run.dry_run:
        hint = "leave it out: it does not work with --skip-validation, or without the KMS plugin"
        raise InvalidInput(f"{option}: the backup's objects cannot be read", hint=hint)


def _needs_no_compaction(etcd: ScratchEtcd, backup: OpenBackup, quota: int | None) -> bool:
    """Whether the backup's snapshot can be restored as it is. Compacting takes about as long as sending it."""
    size = backup.archive.database.stat().st_size
    if backup.changes or etcd.member.had_alarms or not quota or size > _MAX_SHARE_OF_QUOTA * quota:
        return False
    [member] = etcd.member.client.query("endpoint", "status")
    return bool(member["Status"]["dbSizeInUse"] >= _MIN_SHARE_IN_USE * size)
