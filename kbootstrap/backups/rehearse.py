"""`backup rehearse`: restore a backup in a scratch environment, start it, read its data, and clean up.

The running cluster is not affected: its hosts only supply the backup and store the result.
"""

import getpass
import json
import socket
import time
from dataclasses import dataclass, field, replace
from typing import Any

from kbootstrap.backups.archives.errors import (
    BackupDamaged,
    BackupIncomplete,
    BackupUnusable,
    Unproven,
)
from kbootstrap.backups.archives.finding import BackupSelection, FoundBackup, find_backup
from kbootstrap.backups.archives.opening import OpenBackup, decrypt_backup
from kbootstrap.backups.archives.sources import FetchedBackup, HostDirectory
from kbootstrap.backups.serving.etcd import (
    COMMAND_SECONDS,
)
from kbootstrap.backups.serving.replay import require_same_keys
from kbootstrap.backups.serving.serve import (
    ScratchEtcd,
    require_readable,
    scratch_etcd,
)
from kbootstrap.backups.serving.versions import restoring_release
from kbootstrap.backups.volumes.rehearsal import claimed_volumes, rehearse_volumes
from kbootstrap.engine.journal import current_time
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Event, Note, PhaseFinished, Sink, reported_phase
from kbootstrap.facts.fact import read_facts
from kbootstrap.formats import to_value
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.kube.etcd import client_on
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster

_VOLUME_LISTS = ("/api/v1/persistentvolumes", "/api/v1/persistentvolumeclaims")


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """A test restore's result, saved as `ID.rehearsed.json`. `keys` counts live etcd keys; `objects` counts by kind.

    `replayed` counts the revisions of recorded changes, and `replay_compared` says whether the result was compared with
    the running cluster. `ok` is about the snapshot alone.
    """

    id: str
    at: str
    by: str
    ok: bool
    seconds: float
    revision: int = 0
    keys: int = 0
    hash_compared: bool = False
    objects: dict[str, int] = field(default_factory=dict)
    error: str = ""
    replayed: int = 0
    replay_compared: bool = False
    volumes: tuple[dict[str, Any], ...] = ()
    """For each claimed volume, a `VolumeProof` as its JSON value."""
    volumes_proven: bool = True

    @property
    def uncompared(self) -> list[str]:
        """What has served, but was not compared with the cluster's data."""
        parts = {"the snapshot": self.hash_compared, "the later changes": self.replay_compared or not self.replayed}
        return [part for part, is_compared in parts.items() if not is_compared]

    @property
    def exit_code(self) -> int:
        """9 if a volume would not come back, 1 if that is unknown for one, and else 0."""
        states = {volume["state"] for volume in self.volumes}
        return BackupUnusable.exit_code if states & {"missing", "damaged"} else int("unchecked" in states)

    def as_json(self) -> str:
        return json.dumps(to_value(self)) + "\n"


def rehearse(cluster: Cluster, selection: BackupSelection, emit: Sink, on: str | None = None) -> Rehearsal:
    """Test the backup by restoring it in a scratch environment, on the host `on` or here. Record the result next to it.

    Raises BackupUnusable for a bad backup. That is recorded only if the snapshot is at fault, which is then no longer
    offered. Other errors say nothing about the backup.
    """
    started, failed_phase = time.monotonic(), ""

    def watch(event: Event) -> None:
        nonlocal failed_phase
        if isinstance(event, PhaseFinished) and event.error:
            failed_phase = event.phase
        emit(event)

    def record(backup: FetchedBackup, **details: Any) -> Rehearsal:  # noqa: ANN401 - the other fields of Rehearsal
        by, seconds = f"{getpass.getuser()}@{socket.gethostname()}", round(time.monotonic() - started, 1)
        result = Rehearsal(id=backup.listing.id, at=current_time(), by=by, seconds=seconds, **details)
        # The record is not encrypted, so it does not name claims.
        source, name, content = backup.source, f"{result.id}.rehearsed.json", replace(result, volumes=()).as_json()
        try:
            if failed_phase == "decrypt" and isinstance(source, HostDirectory):  # the other copies may be intact
                source.connection.put(content.encode(), str(source.path / name))
            else:
                source.write(name, content.encode())
        except KbootstrapError as error:
            emit(Note(f"the result is not recorded, so `backup list` will not show it: {error}", level="warning"))
        return result

    with find_backup(cluster, selection, emit) as located:
        try:
            with decrypt_backup(cluster, located, selection, watch, cached=False) as backup:
                details = _restore_and_read(cluster, backup, selection, on, watch)
        except (BackupDamaged, BackupIncomplete, Unproven) as error:
            if _is_snapshots_fault(error, failed_phase, located, selection):
                record(located.fetched, ok=False, error="\n".join(filter(None, (error.message, error.output))))
            raise
        return record(located.fetched, ok=True, **details)


def _is_snapshots_fault(error: BackupUnusable, phase: str, located: FoundBackup, selection: BackupSelection) -> bool:
    """Whether an error would recur without the changes, and with any --keys."""
    if phase == "keys":
        return isinstance(error, BackupDamaged) and not selection.keys
    if phase in ("apiserver", "objects"):
        return not (located.chain or selection.keys)
    return phase in ("decrypt", "snapshot", "etcd")


def _restore_and_read(
    cluster: Cluster, backup: OpenBackup, selection: BackupSelection, on: str | None, emit: Sink
) -> dict[str, object]:
    """Restore and read the backup, and return the fields for its Rehearsal. Raises BackupUnusable."""
    release = restoring_release(cluster, backup.archive.manifest, emit)
    with scratch_etcd(cluster, backup, emit, on, release) as etcd:
        compared = backup.changes is not None and _compare_with_cluster(cluster, backup, etcd, emit)
        api, objects = require_readable(etcd, emit)
        volumes = claimed_volumes(*([*api.paginate(path)] for path in _VOLUME_LISTS))
    results = rehearse_volumes(cluster, volumes, backup.at, backup.narrow(selection), emit)
    if not objects["secrets"]:
        emit(Note("the backup contains no Secrets, so encryption at rest was not tested", level="warning"))
    return {
        "revision": backup.revision,
        "keys": etcd.keys,
        "hash_compared": etcd.hash_compared,
        "objects": objects,
        "replayed": backup.revision - backup.archive.manifest.revision,
        "replay_compared": compared,
        "volumes": tuple(result.as_value() for result in results),
        "volumes_proven": all(result.state in ("proven", "excluded") for result in results),
    }


def _compare_with_cluster(cluster: Cluster, backup: OpenBackup, etcd: ScratchEtcd, emit: Sink) -> bool:
    """Compare every key of the replayed backup with the running cluster, if that still has the revision.

    Return whether they were compared. Raises Unproven if they differ.
    """
    reason, layout = "no etcd member of the backup's cluster responds", layout_of(cluster)
    with (
        reported_phase(emit, "compare"),
        connect_reachable(cluster, cluster.etcd_members, strict=False) as (connections, _),
    ):
        for connection in connections.values():
            status = read_facts(connection, (layout.etcd_status,))[layout.etcd_status]
            if status is None or f"{status.cluster:x}" != backup.archive.manifest.cluster_id:
                continue
            live = client_on([connection], layout.etcdctl, COMMAND_SECONDS, "etcd cannot be read")
            try:
                require_same_keys(etcd.member.client, live, backup.revision)
            except CommandFailed as error:
                reason = "it has compacted that revision" if "compacted" in (error.output or "") else error.message
            else:
                return True
    emit(Note(f"the replayed changes were not compared with the cluster: {reason}", level="warning"))
    return False
