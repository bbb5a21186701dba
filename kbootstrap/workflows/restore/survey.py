"""The plan of a restore: component steps and restore steps, using the keys of the restored cluster."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from kbootstrap.components.site import Site
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.authority import Pki
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run
from kbootstrap.workflows.planning.survey import FirstLook, Survey, make_survey
from kbootstrap.workflows.restore.steps import PHASES, Restoration


class Judged(Protocol):
    """The inputs for planning a restore or its undo."""

    @property
    def cluster(self) -> Cluster: ...
    @property
    def connections(self) -> Mapping[str, Connection]: ...
    @property
    def looks(self) -> Mapping[str, FirstLook]: ...
    @property
    def pki(self) -> Pki: ...
    @property
    def restoration(self) -> Restoration: ...
    @property
    def run(self) -> Run: ...


def restoring_survey(ready: Judged, playbook: Playbook) -> Survey:
    """Plan the playbook for all hosts, reading further facts from them."""

    def restore_steps(phase: Phase, site: Site) -> Sequence[Step]:
        return PHASES[phase.phase](site, ready.restoration) if phase.phase in PHASES else ()

    return make_survey(
        ready.cluster,
        ready.connections,
        ready.looks,
        playbook,
        Path(),
        ready.run.emit,
        pki=ready.pki,
        more=restore_steps,
    )
