"""The plan of a restore: component steps and restore steps, using the keys of the restored cluster."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from kbootstrap.components.context import HostContext
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import Pki
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run
from kbootstrap.workflows.hosts.restore_record import RestoreRecord
from kbootstrap.workflows.planning.planner import InitialFacts, PlanContext, build_plan
from kbootstrap.workflows.restore.steps import PHASES


class RestoreInputs(Protocol):
    """The inputs for planning a restore or its undo."""

    @property
    def cluster(self) -> Cluster: ...
    @property
    def connections(self) -> Mapping[str, Connection]: ...
    @property
    def looks(self) -> Mapping[str, InitialFacts]: ...
    @property
    def pki(self) -> Pki: ...
    @property
    def record(self) -> RestoreRecord: ...
    @property
    def run(self) -> Run: ...


def plan_restore(ready: RestoreInputs, playbook: Playbook) -> PlanContext:
    """Plan the restore or undo playbook for all hosts, reading further facts from them."""

    def restore_steps(phase: Phase, ctx: HostContext) -> Sequence[Step]:
        return PHASES[phase.phase](ctx, ready.record) if phase.phase in PHASES else ()

    return build_plan(
        ready.cluster,
        ready.connections,
        ready.looks,
        playbook,
        Path(),
        ready.run.emit,
        pki=ready.pki,
        extra_steps=restore_steps,
    )
