"""`restore`: return the cluster to the state of a backup, on its own hosts or on new ones.

Every possible check runs before anything is stopped. Only `resume` completes a restore that has replaced etcd's data:
the command itself always replaces it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import pairwise

from kbootstrap.backups.archives.archive import Archive
from kbootstrap.backups.archives.backup_keys import keys_with_etcd_ca
from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.archives.moments import REVISION
from kbootstrap.backups.archives.opening import OpenBackup, open_backup
from kbootstrap.backups.archives.pinning import pinned
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.volumes.restore import VolumeRestore, is_set_up
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.node.markers import MARKERS, markers_of
from kbootstrap.engine.journal import current_time
from kbootstrap.errors import (
    Advice,
    Command,
    InvalidInput,
    PreflightFailed,
)
from kbootstrap.events import Note
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.claims import plan_volumes, volume_stage
from kbootstrap.operations.restore.database import served
from kbootstrap.operations.restore.earlier import Earlier, Progress, read_earlier, succeeding
from kbootstrap.operations.restore.foreign_hosts import reading_keys
from kbootstrap.operations.restore.keys import describe_keys, restored_keys
from kbootstrap.operations.restore.snapshots import open_snapshot
from kbootstrap.operations.restore.stages import (
    UNDO,
    abandon_hosts,
    any_hosts,
    command_without,
    data_stages,
    facts_of,
    gather,
    propose_completion,
    require_reachable,
    send_stage,
)
from kbootstrap.operations.restore.start import apply_playbook, start_stages
from kbootstrap.operations.restore.validation import (
    Loss,
    estimate_loss,
    recovery_advice,
    require_free_space,
    revision_bump,
)
from kbootstrap.operations.restore.versions import delivery_stage, require_compatible, version_for
from kbootstrap.operations.restore.workloads import plan_cronjobs
from kbootstrap.operations.runner.identity import take_backup_identity
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.paths import ETCD_CA_KEY
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_REQUEST = "restore-request"
"""The key in a run's memory for what the user has selected."""
_CONVERTED = (
    "The backup is of a {tool} cluster, which becomes a kbootstrap cluster. The daemons and CoreDNS get only the"
    " inventory's settings, not those that {tool} had: see `kbootstrap manual kubeadm`."
)


@dataclass(slots=True)
class Restore:
    """Restores a backup, and abandons the hosts in `without`. `propose` sets the other attributes."""

    selection: BackupSelection | None
    """None without the backups' key, which only a resumed run and a `snapshot` can spare."""
    without: tuple[str, ...] = ()
    snapshot: str = ""
    """A snapshot on the etcd hosts to restore instead, with the version of Kubernetes that it was taken with."""
    suspend_cronjobs: bool = False
    force: bool = False
    """Whether to restore a database that no API server has read."""
    earlier: Earlier | None = field(init=False, default=None)
    completes: bool = field(init=False, default=False)
    """Whether only the rest of `earlier` is done. If so, the attributes after `record` are not set."""
    record: RestoreRecord = field(init=False)
    manifest: Manifest = field(init=False)
    source: str = field(init=False)
    moment: str = field(init=False)
    """A description of the moment that is restored, if changes are replayed."""
    loss: Loss = field(init=False)
    fresh: bool = field(init=False)
    """Whether all hosts are without etcd data, so that there is nothing to move aside or lose."""
    warnings: tuple[str, ...] = field(init=False)

    @property
    def request(self) -> Request:
        return Request(Kind.RESTORE, rollback=command_without(UNDO, self.without))

    def needs(self, cluster: Cluster) -> Needs:
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal:
        inventory = run.cluster
        abandon_hosts(run, self.without)
        earlier = self.earlier = read_earlier(run)
        asked = self.snapshot or (_describe(self.selection) if self.selection else "")
        # Options after `resume --` may select other data.
        resumed = run.resumed if not asked or run.memory.get(_REQUEST, asked) == asked else None
        target = resumed.target if resumed else ""
        if resumed and earlier and earlier.is_taken_over(run):
            if earlier.progress == Progress.UNDOING:
                message, hint = "the restore is partly undone; nothing was changed", Advice("{} finishes that", UNDO)
                raise PreflightFailed(message, hint=hint, code="restore-partly-undone")
            if earlier.is_replaced:
                self.completes, self.record = True, earlier.record
                run.request = replace(run.request, target=target)
                return propose_completion(run, inventory, earlier, self.without)
        if asked and not target and earlier and earlier.progress == Progress.HALTED and earlier.record.request == asked:
            target = earlier.record.arguments
        require_reachable(run, _with_revision(run.request.arguments, target))
        if self.snapshot:
            return self._propose_restore(run, asked, open_snapshot(run, self.snapshot))
        if self.selection is None:
            raise InvalidInput(
                "the unfinished restore needs the backups' private key, which is not stored on the cluster",
                hint=Advice("add `-- --identity FILE` to `resume`; {} needs no key", self.request.rollback),
            )
        return self._propose_restore(run, asked, _open(run, self.selection, target))

    def _keys(self, run: Run, seen: Mapping[str, Facts], archive: Archive) -> Pki:
        if not layout_of(run.cluster).converges:
            return reading_keys(run, seen, archive.keys, force=self.force)
        has_etcd_ca = any(facts.get(PathState(ETCD_CA_KEY), ABSENT).content for facts in seen.values())
        days = run.cluster.settings.certificates.authority_days
        keys = archive.keys if has_etcd_ca else keys_with_etcd_ca(archive, days)
        pki = restored_keys(run.cluster, seen, keys, archive.manifest.made)
        for message in describe_keys(pki, seen, keys):
            run.emit(Note(message, level="warning"))
        return pki

    def _propose_restore(self, run: Run, asked: str, backup: OpenBackup) -> Proposal:
        take_backup_identity(run, backup.archive.manifest.cluster_uid, backup.archive.keys)
        manifest = backup.archive.manifest
        version = manifest.kubernetes if self.snapshot else version_for(run, manifest)
        gathered = gather(run, goes_back=True, version=version)
        cluster, emit, seen = run.cluster, run.emit, facts_of(gathered)
        if not manifest.kubernetes:
            emit(Note("the journal has no upgrade for this snapshot, so the hosts keep their version"))
            manifest = manifest.model_copy(update={"kubernetes": str(cluster.kubernetes)})
        require_compatible(run, manifest)
        pki, converges = self._keys(run, seen, backup.archive), layout_of(cluster).converges
        self.fresh = converges and not any(_has_data(run.connections[host.name]) for host in cluster.etcd_members)
        serving = {} if self.fresh or (self.earlier and self.earlier.is_provisional) else seen
        with served(run, backup, pki, force=self.force) as (database, api):
            size = backup.prepared.stat().st_size if database else manifest.db_bytes
            require_free_space(size if database else 0, seen, cluster)
            volumes, warnings = (
                plan_volumes(run, database, backup.at, self.selection, serving) if database else ((), ())
            )
            suspension, cronjobs = plan_cronjobs(run, database, api, suspend=self.suspend_cronjobs)
        tool = backup.archive.layout.tool
        self.warnings = (*warnings, *cronjobs, *([_CONVERTED.format(tool=tool)] if tool and self.fresh else []))
        record = RestoreRecord(
            backup=manifest.id,
            run=run.owner.run,
            began=current_time(),
            revision=backup.revision if backup.changes else None,
            request=asked,
            kubernetes=version,
            members=tuple(host.name for host in cluster.etcd_members),
            bump=revision_bump(database.revision if database else backup.revision, seen, cluster),
        )
        record = self.record = succeeding(self.earlier, record)
        run.request, run.memory[_REQUEST] = replace(run.request, target=record.arguments), record.request
        self.manifest = manifest.model_copy(update={"revision": backup.revision, "made": backup.at, "db_bytes": size})
        if not record.attempt and (advice := recovery_advice(self.manifest, seen, cluster)):
            emit(Note(advice, level="warning"))
        self.source, self.moment = backup.where, backup.describe() if backup.changes else ""
        self.loss = estimate_loss(self.manifest, seen, cluster, datetime.now(UTC))

        *stages, unfence = send_stage(run, backup.prepared), *data_stages(run, "restore", gathered, pki, record)
        if converges and backup.archive.markers != markers_of(cluster, seen):
            stages.append(_markers_stage(run, backup.archive))
        stages = [*([delivery_stage(run, gathered, pki)] if version else []), *stages, *suspension]
        stages = [
            *_with_volumes(run, stages, volumes, self.selection),
            unfence,
            *start_stages(run, gathered, self.without),
        ]
        return Proposal(stages, Prompt.CLUSTER_NAME, health=cluster)


def _describe(selection: BackupSelection) -> str:
    return " --to ".join(filter(None, (selection.backup_id, selection.to)))


def _with_revision(command: Command, target: str) -> Command:
    """Return a command whose `--to`, which may be relative to the clock, is the revision of `target`."""
    revision = target.partition(" --to ")[2]
    return tuple(
        REVISION + revision if revision and option == "--to" else word for option, word in pairwise(("", *command))
    )


def _open(run: Run, selection: BackupSelection, target: str) -> OpenBackup:
    """Open the selected backup for the run, or else the `target` of an unfinished restore. Raises BackupUnusable."""
    targets = selection.targets or run.resources.enter_context(target_sources(run.cluster, run.emit))
    try:
        return run.resources.enter_context(
            open_backup(run.cluster, pinned(replace(selection, targets=targets), target), run.emit)
        )
    except BackupUnusable as error:
        if target or run.resumed:
            undo = Advice("{} returns to the data from before the unfinished restore", run.request.rollback)
            error.hint = undo + f"; or `resume --` with another --identity or --from; or {error.hint}"
        raise


def _with_volumes(
    run: Run, stages: Sequence[Stage], volumes: Sequence[VolumeRestore], selection: BackupSelection | None
) -> Sequence[Stage]:
    """Add the volumes' stages: if possible first, while the API serves, so that a failure causes no outage."""
    if not (volumes and selection):
        return stages
    copy = volume_stage(run, volumes, selection)
    if all(is_set_up(run.connections[host]) for host in {one.host for one in volumes}):
        return [copy, *stages]
    set_up = action(run, "volumes", "set up volume backups", lambda: apply_playbook(run, "volumes"), reported=False)
    return [*stages, set_up, copy]


def _markers_stage(run: Run, archive: Archive) -> Stage:
    """Return the stage that gives the hosts the defaults of the cluster in the backup."""

    def record(_name: str, host: Connection) -> None:
        for marker in MARKERS:
            if marker in archive.markers:
                host.put(marker.content, str(marker.path), mode=marker.mode)
            else:
                host.run(f"rm -f {marker.path}").require(f"cannot remove {marker.path}")

    return action(run, "reservations", "use the backup's defaults", lambda: on_all(run.connections, record))


def _has_data(connection: Connection) -> bool:
    """Whether a host has etcd data, either current or moved aside by a restore."""
    return connection.run(f"ls -d {etcd.DATA}/member {etcd.DATA}/*/member 2>/dev/null | grep -q .").ok
