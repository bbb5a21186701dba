"""`restore --namespace` and `--object`: recreate objects of a backup in the running cluster."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import Problem, Unhealthy
from kbootstrap.events import Note, PhaseFinished, PhaseStarted, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.api import Object
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.archives.opening import BackupSelection, open_backup
from kbootstrap.workflows.converge.apply import Run, journaled_run
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.phases import HERE, reported_phase
from kbootstrap.workflows.objects.api import Listing, ObjectApi, cluster_api
from kbootstrap.workflows.objects.apply import PHASE, RETRY_SECONDS, apply_steps
from kbootstrap.workflows.objects.backup import describe_unreadable, read_backup
from kbootstrap.workflows.objects.plan import DELETION_SECONDS, ObjectStep, plan_objects
from kbootstrap.workflows.objects.scope import Scope, select_for_restore
from kbootstrap.workflows.volumes.restore import VolumeRestore, plan_volume_restores, restore_volumes


@dataclass(frozen=True, slots=True)
class ObjectRestoreOptions:
    """What to restore. With `overwrite`, existing objects are replaced; `node` receives the volumes' data."""

    selection: BackupSelection
    scope: Scope
    overwrite: bool = False
    node: str | None = None
    dry_run: bool = False

    @property
    def command(self) -> str:
        """The command line for the lock and the journal, without the backup."""
        words = [
            *(f"--namespace {name}" for name in self.scope.namespaces),
            *(f"--object {name}" for name in self.scope.objects),
            *(["--overwrite"] if self.overwrite else []),
            *([f"--node {self.node}"] if self.node else []),
        ]
        return f"restore {' '.join(words)}"


@dataclass(frozen=True, slots=True)
class PreparedObjects:
    """A planned restore of objects, with the hosts locked. `moment` describes the backup."""

    cluster: Cluster
    options: ObjectRestoreOptions
    connections: Mapping[str, Connection]
    run: Run
    api: ObjectApi
    moment: str
    backup: Listing
    steps: Sequence[ObjectStep]
    volumes: Sequence[VolumeRestore]

    @property
    def changes(self) -> int:
        return sum(step.action != "skip" for step in self.steps)


@contextmanager
def prepare_objects(cluster: Cluster, options: ObjectRestoreOptions, emit: Sink) -> Iterator[PreparedObjects]:
    """Lock the reachable hosts, read the backup and plan, without changing anything.

    Raises InvalidInput for names that are not in the backup, BackupUnusable, Locked, Unreachable and PreflightFailed.
    """
    owner = new_owner(options.command)
    with ExitStack() as stack:
        connections, _unreachable = stack.enter_context(connect_reachable(cluster))
        api = stack.enter_context(cluster_api(cluster, connections))
        run = stack.enter_context(start_run(cluster, connections, owner, emit, dry_run=options.dry_run))
        with open_backup(cluster, options.selection, run.emit) as backup:
            listing = read_backup(cluster, backup, options.scope, run.emit)
        for problem in describe_unreadable(listing, "the backup"):
            run.emit(Note(problem, level="warning"))
        selected = select_for_restore(
            options.scope, listing, backup.changes.deleted_namespaces if backup.changes else {}
        )
        point = f"--to {backup.revision}" if backup.changes else backup.archive.manifest.id
        run.owner = replace(owner, command=f"{owner.command} {point}")  # `status` offers this to resume the run
        volumes: list[VolumeRestore] = []

        def plan_volumes(missing: Sequence[Object]) -> dict[str, Object]:
            volumes[:] = plan_volume_restores(cluster, connections, missing, backup.at, options.selection, options.node)
            return {one.volume.name: one.persistent_volume for one in volumes}

        with reported_phase(run.emit, "plan"):
            seconds = cluster.settings.timeouts.scaled(DELETION_SECONDS)
            steps = plan_objects(listing, selected, api, plan_volumes, run.emit, seconds, overwrite=options.overwrite)
        yield PreparedObjects(cluster, options, connections, run, api, backup.describe(), listing, steps, volumes)


def restore_objects(ready: PreparedObjects) -> None:
    """Restore the volumes' data, and then the objects. Raises Unhealthy with every object that was not restored."""
    cluster, emit = ready.cluster, ready.run.emit
    with journaled_run(ready.connections, ready, ready.run):
        restore_volumes(cluster, ready.connections, ready.volumes, ready.options.selection, emit)
        began, seconds = time.monotonic(), cluster.settings.timeouts.scaled(RETRY_SECONDS)
        emit(PhaseStarted(PHASE, HERE))
        failures = apply_steps(ready.steps, ready.backup, ready.api, emit, seconds)
        problems = [*(f"{key}: {reason}" for key, reason in failures.items()), *_unreadable_kinds(ready)]
        message = "some objects were not restored" if problems else None
        emit(PhaseFinished(PHASE, HERE, time.monotonic() - began, ready.changes - len(failures), message))
        if message:
            error = Unhealthy(message, [*map(Problem, problems)])
            if failures:
                error.hint = (
                    "remove the cause and run this again; to change an immutable field, delete the object first"
                )
            raise error


def _unreadable_kinds(ready: PreparedObjects) -> list[str]:
    """Describe the kinds that the restored namespaces may contain, but that could not be read from the backup."""
    backup = ready.backup
    errors = {kind: error for kind, error in backup.unreadable.items() if backup.resources[kind].namespaced}
    whole = not ready.options.scope.objects
    return describe_unreadable(Listing(backup.resources, unreadable=errors), "the backup") if whole else []
