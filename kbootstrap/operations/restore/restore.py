"""`restore`: return the cluster to the state of a backup, on its own hosts or on new ones.

Every possible check runs before anything is stopped.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import pairwise

from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.archives.moments import REVISION
from kbootstrap.backups.archives.opening import OpenBackup, open_backup
from kbootstrap.backups.archives.pinning import pinned
from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.volumes.restore import VolumeRestore, is_set_up
from kbootstrap.components.cluster import policy_default, volume_default
from kbootstrap.components.node.markers import POLICIES, VOLUME_BACKUPS, markers_of
from kbootstrap.engine.journal import current_time
from kbootstrap.errors import (
    Advice,
    Command,
    InvalidInput,
    PreflightFailed,
)
from kbootstrap.events import Note
from kbootstrap.facts.installed.signing import signers_on
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import implies_kube_router
from kbootstrap.operations.backup.signing_key import restore_key_stages
from kbootstrap.operations.restore.claims import VolumePlan, choose_destination, plan_volumes, volume_stage
from kbootstrap.operations.restore.database import served
from kbootstrap.operations.restore.decision import Action, RestoreWanted, next_action
from kbootstrap.operations.restore.earlier import Earlier, succeeding
from kbootstrap.operations.restore.fork import begun_fork, describe_fork, with_fork, with_volumes
from kbootstrap.operations.restore.former_nodes import plan_former_nodes
from kbootstrap.operations.restore.installation import installation_of
from kbootstrap.operations.restore.original import plan_isolation, searching_original
from kbootstrap.operations.restore.own import apply_playbook
from kbootstrap.operations.restore.snapshots import open_snapshot, snapshot_name
from kbootstrap.operations.restore.stages import (
    UNDO,
    abandoning,
    any_hosts,
    command_without,
    observe,
    plan_replacement,
    propose_completion,
    require_reachable,
    send_stage,
)
from kbootstrap.operations.restore.steps import FINISHED
from kbootstrap.operations.restore.validation import (
    Loss,
    estimate_loss,
    recovery_advice,
    require_free_space,
    revision_bump,
)
from kbootstrap.operations.restore.versions import delivery_stage, require_compatible, version_for
from kbootstrap.operations.restore.workloads import plan_cronjobs, remembering_unready
from kbootstrap.operations.runner.identity import with_backup_identity
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action, in_order
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.restore_record import RestoreRecord

_REQUEST = "restore-request"
"""The key in a run's memory for what the user has selected."""
_CONVERTED = (
    "The backup is of a {tool} cluster, which becomes a kbootstrap cluster. The daemons and CoreDNS get only the"
    " inventory's settings, not those that {tool} had: see `kbootstrap manual kubeadm`."
)


@dataclass(frozen=True, slots=True)
class RestoredData:
    """The data that a restore puts in place."""

    manifest: Manifest
    source: str
    moment: str
    """A description of the moment that is restored, if changes are replayed."""
    loss: Loss
    is_bare: bool
    """Whether all hosts are without etcd data, so that there is nothing to move aside or lose."""
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class RestoreSummary:
    """A restore, and the one before it. It has no `data` if it only completes that one."""

    record: RestoreRecord
    earlier: Earlier | None
    data: RestoredData | None = None


@dataclass(frozen=True, slots=True)
class Restore:
    """Restores a backup, and abandons the hosts in `without`."""

    selection: BackupSelection | None
    """None if no age key was given. Only a resumed run, or the restore of a plain `snapshot`, works without one."""
    without: tuple[str, ...] = ()
    snapshot: str = ""
    """A snapshot on the etcd hosts to restore instead, or `latest`. That of an upgrade brings its version back."""
    suspend_cronjobs: bool = False
    force: bool = False
    """Whether to restore a database that no API server has read, or a named backup without a valid signature."""
    node: str | None = None
    """The node that gets the volumes whose own node is gone."""

    @property
    def request(self) -> Request:
        return Request(Kind.RESTORE, rollback=command_without(UNDO, self.without))

    def needs(self, cluster: Cluster) -> Needs:
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal[RestoreSummary]:
        inventory, run = run.cluster, abandoning(run, self.without)
        observed = observe(run)
        wanted = RestoreWanted(self._selected, run.resumed.target if run.resumed else None, run.memory.get(_REQUEST))
        decision, earlier = next_action(observed, wanted), observed.earlier
        if decision.action == Action.REFUSE_PARTLY_UNDONE:
            hint = Advice("{} finishes that", UNDO)
            raise PreflightFailed("the restore is partly undone", hint=hint, code="restore-partly-undone")
        if decision.action == Action.RESTORE:
            require_reachable(run, _with_revision(run.request.arguments, decision.target))
            backup = self._open(run, decision.target)
            decision = next_action(observed, replace(wanted, found=self._record(run, backup).arguments))
        if earlier and decision.action == Action.COMPLETE:
            summary = RestoreSummary(earlier.record, earlier)
            return propose_completion(run.with_target(decision.target), inventory, earlier, self.without, summary)
        return self._propose_restore(run, backup, earlier)

    def _propose_restore(self, run: Run, backup: OpenBackup, earlier: Earlier | None) -> Proposal[RestoreSummary]:
        installation, archive = installation_of(run.cluster), backup.archive
        run = with_backup_identity(run, archive.manifest.cluster_uid, archive.keys)
        run = run if self.snapshot else with_fork(run, backup, self._record(run, backup).arguments)
        version = archive.manifest.kubernetes
        if version and not self.snapshot.startswith("before-"):  # only that name asks for the return from an upgrade
            version = version_for(run, archive.manifest)
        original = run.resources.enter_context(searching_original(run, archive))
        run, facts = installation.gather(run, goes_back=True, version=version)
        if VOLUME_BACKUPS not in (*archive.markers, *markers_of(run.cluster, facts)):
            run = replace(run, cluster=volume_default.decline(run.cluster))
        if POLICIES in archive.markers and implies_kube_router(run.cluster.settings.addons):
            run = replace(run, cluster=policy_default.accept(run.cluster))
        manifest = _compatible_manifest(run, archive.manifest)
        pki, is_bare = installation.restored_keys(run, facts, archive, force=self.force), installation.is_bare(run)
        with served(run, backup, pki, force=self.force) as (database, api):
            size = backup.prepared.stat().st_size if database else manifest.db_bytes
            require_free_space(size if database else 0, facts, run.cluster, installation.data_space)
            serving = {} if is_bare or (earlier and earlier.is_provisional) else facts
            selection = self.selection and backup.narrow(self.selection)
            destination = choose_destination(run, self.node, api)
            volumes, moves, warnings = (
                plan_volumes(run, database, backup.at, selection, serving, destination) if database else VolumePlan()
            )
            deletion, former_nodes = plan_former_nodes(run, facts, database, api)
            suspension, cronjobs = plan_cronjobs(run, database, api, suspend=self.suspend_cronjobs)
            run = remembering_unready(run, api)
        run, isolation = plan_isolation(run, facts, original())
        bump = revision_bump(database.revision if database else backup.revision, facts, run.cluster)
        record = succeeding(earlier, self._record(run, backup).model_copy(update={"kubernetes": version, "bump": bump}))
        manifest = manifest.model_copy(update={"revision": backup.revision, "made": backup.at, "db_bytes": size})
        if not record.attempt and (advice := recovery_advice(manifest, facts, run.cluster, installation.serves)):
            run.emit(Note(advice, level="warning"))

        run = with_volumes(run, volumes).with_target(record.arguments).remembering(_REQUEST, record.request)
        run, replacement, unfence = plan_replacement(run, installation, "restore", facts, pki, record)
        early_volumes, late_volumes = _volume_stages(run, volumes, self.selection)
        binaries = [delivery_stage(run, facts, pki)] if version else []
        sending = send_stage(run, backup.prepared)
        defaults = installation.take_defaults(run, facts, archive)
        start = installation.start(run, facts, self.without, FINISHED)
        stages = in_order(
            isolation.stages,
            early_volumes,
            binaries,
            sending,
            restore_key_stages(run, archive),
            replacement,
            defaults,
            deletion,
            moves,
            suspension,
            late_volumes,
            unfence,
            start,
        )
        converted = [_CONVERTED.format(tool=archive.layout.tool)] if archive.layout.tool and is_bare else []
        data = RestoredData(
            manifest,
            backup.where,
            backup.describe() if backup.changes else "",
            estimate_loss(manifest, facts, run.cluster, datetime.now(UTC)),
            is_bare,
            (*describe_fork(run, backup), *former_nodes, *warnings, *cronjobs, *converted, *isolation.warnings),
        )
        return Proposal(
            run, stages, Prompt.CLUSTER_NAME, summary=RestoreSummary(record, earlier, data), health=run.cluster
        )

    @property
    def _selected(self) -> str:
        return self.snapshot or (_describe(self.selection) if self.selection else "")

    def _open(self, run: Run, target: str) -> OpenBackup:
        if name := snapshot_name(target) if self.snapshot == LATEST and target else self.snapshot:
            return open_snapshot(run, name)
        if self.selection is None:
            raise InvalidInput(
                "the unfinished restore needs the backups' private key, which is not stored on the cluster",
                hint=Advice("add `-- --identity FILE` to `resume`; {} needs no key", self.request.rollback),
            )
        return _open_selected(run, replace(self.selection, force=self.force), target)

    def _record(self, run: Run, backup: OpenBackup) -> RestoreRecord:
        return RestoreRecord(
            backup=backup.archive.manifest.id,
            run=run.owner.run,
            began=current_time(),
            revision=backup.revision if backup.changes else None,
            request=self._selected,
            members=tuple(host.name for host in run.cluster.etcd_members),
        )


def _compatible_manifest(run: Run, manifest: Manifest) -> Manifest:
    """Return the manifest with a version of Kubernetes. Raises WrongVersion unless the run's versions can read it."""
    if not manifest.kubernetes:
        run.emit(Note("the journal has no upgrade for this snapshot, so the hosts keep their version"))
        manifest = manifest.model_copy(update={"kubernetes": str(run.cluster.kubernetes)})
    require_compatible(run, manifest)
    return manifest


def _volume_stages(
    run: Run, volumes: Sequence[VolumeRestore], selection: BackupSelection | None
) -> tuple[list[Stage], list[Stage]]:
    """Return the volumes' stages before and after etcd's. While the API serves, their failure causes no outage."""
    if not (volumes and selection):
        return [], []
    copy = volume_stage(volumes, selection)
    if all(is_set_up(run.connections[host]) for host in {volume.host for volume in volumes}):
        return [copy], []
    return [], [
        action("volumes", "set up volume backups", lambda run: apply_playbook(run, "volumes"), reported=False),
        copy,
    ]


def _describe(selection: BackupSelection) -> str:
    return " --to ".join(filter(None, (selection.backup_id, selection.to)))


def _with_revision(command: Command, target: str) -> Command:
    """Return a command whose `--to`, which may be relative to the clock, is the revision of `target`."""
    revision = target.partition(" --to ")[2]
    return tuple(
        REVISION + revision if revision and option == "--to" else word for option, word in pairwise(("", *command))
    )


def _open_selected(run: Run, selection: BackupSelection, target: str) -> OpenBackup:
    """Open the selected backup for the run, or else the `target` of an unfinished restore. Raises BackupUnusable."""
    targets = selection.targets or run.resources.enter_context(target_sources(run.cluster, run.emit))
    cluster = replace(run.cluster, forks=None) if begun_fork(run) else run.cluster  # it has no backups of its own yet
    selection = replace(selection, targets=targets, signers=signers_on(run.connections_to(run.cluster.etcd_members)))
    try:
        return run.resources.enter_context(open_backup(cluster, pinned(selection, target), run.emit))
    except BackupUnusable as error:
        if target or run.resumed:
            undo = Advice("{} returns to the data from before the unfinished restore", run.request.rollback)
            error.hint = undo + f"; or `resume --` with another --identity or --from; or {error.hint}"
        raise
