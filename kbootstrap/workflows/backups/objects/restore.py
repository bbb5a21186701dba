"""`restore --namespace` and `--object`: recreate objects of a backup in the running cluster."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from kbootstrap.errors import Advice, Problem, Unhealthy
from kbootstrap.events import Note, PhaseFinished, PhaseStarted
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.api import Object
from kbootstrap.workflows.backups.archives.finding import BackupSelection
from kbootstrap.workflows.backups.archives.opening import open_backup
from kbootstrap.workflows.backups.archives.pinning import pinned
from kbootstrap.workflows.backups.archives.targets import target_sources
from kbootstrap.workflows.backups.objects.api import Listing, ObjectApi, cluster_api
from kbootstrap.workflows.backups.objects.apply import PHASE, RETRY_SECONDS, apply_steps
from kbootstrap.workflows.backups.objects.backup import describe_unreadable, read_backup
from kbootstrap.workflows.backups.objects.plan import DELETION_SECONDS, ObjectStep, plan_objects
from kbootstrap.workflows.backups.objects.scope import Scope, select_for_restore
from kbootstrap.workflows.backups.volumes.restore import VolumeRestore, plan_volume_restores, volume_stage
from kbootstrap.workflows.hosts.phases import HERE, reported_phase
from kbootstrap.workflows.operation.proposal import Prompt, Proposal, action
from kbootstrap.workflows.operation.request import Kind, Needs, Request
from kbootstrap.workflows.operation.run import Run


@dataclass(slots=True)
class ObjectRestore:
    """Restores objects. With `overwrite`, existing objects are replaced; `node` receives the volumes' data."""

    selection: BackupSelection
    scope: Scope
    overwrite: bool = False
    node: str | None = None
    moment: str = field(init=False, default="")
    """A description of the backup. `propose` sets this and what follows."""
    steps: Sequence[ObjectStep] = field(init=False, default=())
    volumes: Sequence[VolumeRestore] = field(init=False, default=())

    @property
    def request(self) -> Request:
        words = [
            *(f"--namespace {name}" for name in self.scope.namespaces),
            *(f"--object {name}" for name in self.scope.objects),
            *(["--overwrite"] if self.overwrite else []),
            *([f"--node {self.node}"] if self.node else []),
        ]
        return Request(Kind.RESTORE_OBJECTS, f"restore {' '.join(words)}")

    @property
    def changes(self) -> int:
        return sum(step.action != "skip" for step in self.steps)

    def needs(self, cluster: Cluster) -> Needs:
        names = [host.name for host in cluster.hosts]
        return Needs(optional=names, including=names)

    def propose(self, run: Run) -> Proposal:
        """Read the backup and plan. Raises InvalidInput for names that are not in it, and BackupUnusable."""
        cluster, emit = run.cluster, run.emit
        api = run.resources.enter_context(cluster_api(cluster, run.connections))
        selection = pinned(self.selection, run.resumed.target if run.resumed else "")
        with (
            target_sources(cluster, emit) as targets,
            open_backup(cluster, replace(selection, targets=targets), emit) as backup,
        ):
            listing = read_backup(cluster, backup, self.scope, emit)
        for problem in describe_unreadable(listing, "the backup"):
            emit(Note(problem, level="warning"))
        selected = select_for_restore(self.scope, listing, backup.changes.deleted_namespaces if backup.changes else {})
        target = backup.archive.manifest.id + (f" --to {backup.revision}" if backup.changes else "")
        run.request = replace(run.request, title=f"{run.request.title} {target}", target=target)

        def plan_volumes(missing: Sequence[Object]) -> dict[str, Object]:
            self.volumes = plan_volume_restores(cluster, run.connections, missing, backup.at, self.selection, self.node)
            return {one.volume.name: one.persistent_volume for one in self.volumes}

        with reported_phase(emit, "plan"):
            seconds = cluster.settings.timeouts.scaled(DELETION_SECONDS)
            self.steps = plan_objects(listing, selected, api, plan_volumes, emit, seconds, overwrite=self.overwrite)
        self.moment = backup.describe()
        objects = action(run, PHASE, "restore the objects", lambda: self._apply(run, listing, api), reported=False)
        if not self.changes:  # it still reports the kinds that could not be read
            return Proposal([replace(objects, plan=replace(objects.plan, tasks=()))])
        volumes = [volume_stage(run, self.volumes, self.selection)] if self.volumes else []
        return Proposal([*volumes, objects], Prompt.CLUSTER_NAME)

    def _apply(self, run: Run, backup: Listing, api: ObjectApi) -> None:
        """Restore the objects. Raises Unhealthy with every object that was not restored."""
        emit, began, seconds = run.emit, time.monotonic(), run.cluster.settings.timeouts.scaled(RETRY_SECONDS)
        emit(PhaseStarted(PHASE, HERE))
        failures = apply_steps(self.steps, backup, api, emit, seconds)
        problems = [*(f"{key}: {reason}" for key, reason in failures.items()), *_unreadable_kinds(backup, self.scope)]
        message = "some objects were not restored" if problems else None
        emit(PhaseFinished(PHASE, HERE, time.monotonic() - began, self.changes - len(failures), message))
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
