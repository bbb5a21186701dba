"""`restore --namespace` and `--object`: recreate objects of a backup in the running cluster."""

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from kbootstrap.backups.archives.deletions import find_deletion
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.moments import REVISION
from kbootstrap.backups.archives.opening import OpenBackup, open_backup
from kbootstrap.backups.archives.pinning import pinned
from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.objects.api import Key, Listing, ObjectApi, cluster_api
from kbootstrap.backups.objects.apply import PHASE, RETRY_SECONDS, apply_steps
from kbootstrap.backups.objects.backup import describe_unreadable, read_backup
from kbootstrap.backups.objects.kinds import VOLUME
from kbootstrap.backups.objects.plan import DELETION_SECONDS, ObjectStep, plan_objects
from kbootstrap.backups.objects.readiness import READY_SECONDS, Workload, await_workloads, unready_among
from kbootstrap.backups.objects.scope import DeletedEarlier, Scope, object_arguments, select_for_restore
from kbootstrap.backups.volumes.restore import VolumeRestore, plan_volume_restores
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, KbootstrapError, Problem, Unhealthy
from kbootstrap.events import HERE, Note, PhaseFinished, PhaseStarted, reported_phase
from kbootstrap.facts.installed.signing import signers_on
from kbootstrap.kube.client import Object
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.claims import volume_stage
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh

_MOMENT = "moment:{}"
"""The key of the run's memory with the `--to` that was chosen for a deleted namespace, by its name."""


@dataclass(frozen=True, slots=True)
class ObjectRestore:
    """Restores objects. With `overwrite`, existing objects are replaced; `node` receives the volumes' data."""

    selection: BackupSelection
    scope: Scope
    overwrite: bool = False
    node: str | None = None
    suspend_cronjobs: bool = False
    wait: bool = True
    """Whether to wait for the workloads before their state is reported."""

    @property
    def request(self) -> Request:
        words = [
            *(f"--namespace {name}" for name in self.scope.namespaces),
            *(f"--object {name}" for name in self.scope.objects),
            *(["--overwrite"] if self.overwrite else []),
            *([f"--node {self.node}"] if self.node else []),
        ]
        return Request(Kind.RESTORE_OBJECTS, f"restore {' '.join(words)}")

    def needs(self, cluster: Cluster) -> Needs:
        names = [host.name for host in cluster.hosts]
        return Needs(optional=names, including=names)

    def propose(self, run: Run) -> Proposal[RestoredObjects]:
        """Read the backup and plan. Raises InvalidInput for names that are not in it, and BackupUnusable.

        Unless the user has named a backup or a moment, a deleted namespace comes from before its deletion.
        """
        keys = [*map(_MOMENT.format, self.scope.namespaces)]
        # For several namespaces, the moment of one would bring back an older state of the others.
        if self.selection.backup_id != LATEST or self.selection.to or len(keys) != 1:
            return self._propose(run.forgetting(keys))
        [key] = keys
        if key in run.memory:  # by now, the latest backup has what the unfinished run has restored
            return self._at(run.memory[key])._propose(run, "as in the unfinished restore")
        try:
            return self._propose(run)
        except DeletedEarlier as error:
            to = f"{REVISION}{error.deletion.last_revision}"
            return self._at(to)._propose(run.remembering(key, to), error.deletion.describe())

    def _at(self, to: str) -> ObjectRestore:
        return replace(self, selection=replace(self.selection, to=to))

    def _read(self, run: Run) -> tuple[OpenBackup, Listing, set[Key]]:
        """Return the selected backup, its objects, and those of them that are in the scope."""
        cluster, emit = run.cluster, run.emit
        signers = signers_on(run.connections_to(cluster.etcd_members))
        selection = pinned(self.selection, run.resumed.target if run.resumed else "")
        with (
            target_sources(cluster, emit) as targets,
            open_backup(cluster, replace(selection, targets=targets, signers=signers), emit) as backup,
        ):
            listing = read_backup(cluster, backup, self.scope, emit)
            for problem in describe_unreadable(listing, "the backup"):
                emit(Note(problem, level="warning"))
            deletions = partial(find_deletion, cluster, replace(selection, targets=targets), backup.revision, emit)
            return backup, listing, select_for_restore(self.scope, listing, deletions)

    def _propose(self, run: Run, why: str = "") -> Proposal[RestoredObjects]:
        """Plan the restore of the selected moment. `why` explains a moment that the user has not named."""
        cluster, emit, volumes = run.cluster, run.emit, list[VolumeRestore]()
        api = run.resources.enter_context(cluster_api(cluster, run.connections))
        backup, listing, selected = self._read(run)
        unready = unready_among(listing.objects.values())

        def plan_volumes(missing: Sequence[Object]) -> dict[str, Object]:
            selection = backup.narrow(self.selection)
            volumes[:] = plan_volume_restores(cluster, run.connections, missing, backup.at, selection, self.node)
            return {restore.volume.name: restore.persistent_volume for restore in volumes}

        with reported_phase(emit, "plan"):
            seconds = cluster.settings.timeouts.scaled(DELETION_SECONDS)
            steps = plan_objects(
                listing,
                selected,
                api,
                plan_volumes,
                emit,
                seconds,
                overwrite=self.overwrite,
                suspend_cronjobs=self.suspend_cronjobs,
            )
        on_request = object_arguments([step.key for step in steps if step.on_request], listing)
        moment = ", ".join(filter(None, (backup.describe(), why)))
        objects = RestoredObjects(self.scope, moment, steps, volumes, on_request)
        target = backup.archive.manifest.id + (f" --to {backup.revision}" if backup.changes else "")
        return Proposal(
            replace(run, request=replace(run.request, title=f"{run.request.title} {target}", target=target)),
            [
                *([objects.volume_stage(self.selection)] if volumes else []),
                Stage(objects.plan(), partial(objects.apply, listing, api)),
            ],
            Prompt.CLUSTER_NAME if objects.changes else Prompt.NONE,
            summary=objects,
            around=partial(objects.awaiting_workloads, api, unready, wait=self.wait),
        )


@dataclass(slots=True)
class RestoredObjects:
    """The objects and volumes of a restore, and what becomes of them while its stages are applied."""

    scope: Scope
    moment: str
    """A description of the backup."""
    steps: Sequence[ObjectStep]
    volumes: Sequence[VolumeRestore]
    on_request: str
    """The options that select the missing objects that are restored only if they are named."""
    workloads: Sequence[Workload] | None = ()
    """The state of the selected workloads after the run; None if it could not be read."""
    _volume_error: KbootstrapError | None = None

    @property
    def changes(self) -> int:
        return sum(step.action != "skip" for step in self.steps)

    @property
    def losses(self) -> tuple[str, ...]:
        return tuple(step.loss for step in self.steps if step.loss and step.action != "skip")

    def withhold_losses(self) -> None:
        """Skip the objects that would cause a loss of data."""
        self.steps = [replace(step, action="skip") if step.loss else step for step in self.steps]

    def plan(self) -> Plan:
        """Return a plan with one change for all objects, which falls back to those that lose no data."""
        plan = action(PHASE, "restore the objects", lambda _run: None).plan
        [task] = plan.tasks
        [lossless] = task.changes
        change = replace(lossless, losses=self.losses, fallback=lossless)
        return replace(plan, tasks=(replace(task, changes=(change,)),) if self.changes else ())

    def volume_stage(self, selection: BackupSelection) -> Stage:
        """Return the stage that restores the volumes' data. Its failure is raised after the objects are restored."""
        stage = volume_stage(self.volumes, selection)

        def apply(run: Run, plan: Plan) -> None:
            try:
                stage.apply(run, plan)
            except KbootstrapError as error:
                self._volume_error = error

        return replace(stage, apply=apply)

    def _volumes_without_data(self, run: Run) -> dict[Key, str]:
        """Return the PersistentVolumes that must not be created, because pods would start on an empty directory."""
        held = {}
        for restore in self.volumes:
            with suppress(KbootstrapError):
                if run.connections[restore.host].run(sh(t"test -e {restore.volume.path}")).ok:
                    continue
            claim = f"{restore.volume.namespace}/{restore.volume.claim}"
            held[Key(*VOLUME, "", restore.volume.name)] = (
                f"not created without its data; the claim {claim} stays Pending"
            )
        return held

    @contextmanager
    def awaiting_workloads(self, api: ObjectApi, unready: Collection[Key], run: Run, *, wait: bool) -> Iterator[None]:
        """Wait for the workloads once the operation's record is closed: resuming would not make them ready."""
        yield
        seconds = run.cluster.settings.timeouts.scaled(READY_SECONDS) if wait else 0
        try:
            with reported_phase(run.emit, "workloads"):
                self.workloads = await_workloads(api, {step.key for step in self.steps}, seconds, unready)
        except KbootstrapError as error:
            self.workloads = None
            run.emit(Note(f"the state of the workloads is unknown: {error.message}", level="warning"))

    def apply(self, backup: Listing, api: ObjectApi, run: Run, confirmed: Plan) -> None:
        """Restore the objects. Raises Unhealthy with every object that was not restored."""
        emit, began, seconds = run.emit, time.monotonic(), run.cluster.settings.timeouts.scaled(RETRY_SECONDS)
        emit(PhaseStarted(PHASE, HERE))
        if confirmed.skipped_losses:
            self.withhold_losses()
        held = self._volumes_without_data(run) if self._volume_error else {}
        failures = held | apply_steps([step for step in self.steps if step.key not in held], backup, api, emit, seconds)
        problems = [*(f"{key}: {reason}" for key, reason in failures.items()), *_unreadable_kinds(backup, self.scope)]
        message = "some objects were not restored" if problems else None
        emit(PhaseFinished(PHASE, HERE, time.monotonic() - began, self.changes - len(failures), message))
        if self._volume_error:
            for problem in problems:
                emit(Note(problem, level="warning"))
            emit(Note(f"{self.changes - len(failures)} of {self.changes} objects were restored", level="warning"))
            raise self._volume_error
        if message:
            error = Unhealthy(message, [*map(Problem, problems)])
            give_up = Advice("{} leaves it at that", "resume --abandon")
            if failures:
                again = "remove the cause and run {}; to change an immutable field, delete the object first; "
                error.hint = Advice(again, "resume") + give_up
            elif self.changes or run.taken_over:
                error.hint = give_up
            raise error


def _unreadable_kinds(backup: Listing, scope: Scope) -> list[str]:
    """Describe the kinds that the restored namespaces may contain, but that could not be read from the backup."""
    errors = {kind: error for kind, error in backup.unreadable.items() if backup.resources[kind].namespaced}
    whole = not scope.objects
    return describe_unreadable(Listing(backup.resources, unreadable=errors), "the backup") if whole else []
