"""Playbooks: ordered lists of phases, each with its hosts and dependencies."""

from typing import Annotated, Literal

from pydantic import Field, model_validator

from kbootstrap.engine.user_steps import UserStep
from kbootstrap.model.sections.settings import Batches
from kbootstrap.model.values.section import Section

Slug = Annotated[str, Field(pattern=r"^[a-z0-9]+(-[a-z0-9]+)*$")]


class Phase(Section):
    """A phase. On each host, its components (or steps) are applied in order, then its checks must pass.

    The phase starts on a host once that host has finished the phases in `after` and all hosts have finished those in
    `after_all`. A phase that sets neither waits for all earlier phases.

    A `rolling` phase changes one host (or `serial` hosts) at a time where its service is already running, and all
    other hosts at once. Only serving hosts are changed inside the `guards`, and they must also pass the
    `gates` before the next host is changed.
    """

    phase: Slug
    hosts: tuple[str, ...] | str = "all"
    components: tuple[str, ...] = ()
    steps: tuple[UserStep, ...] = ()
    checks: tuple[str, ...] = ()
    guards: tuple[str, ...] = Field((), description="guards acquired before a serving host is changed")
    gates: tuple[str, ...] = Field((), description="checks between the serving hosts of a rolling phase")
    after: tuple[Slug, ...] | None = None
    after_all: tuple[Slug, ...] | None = None
    rolling: bool = False
    serial: Batches | None = Field(
        None, description="hosts per batch: a number or a percentage, or a list for growing batches"
    )
    batched: bool = Field(
        False, description="batch workers as set by `upgrades` in the inventory; control-plane hosts go one at a time"
    )
    pause_seconds: Annotated[int, Field(ge=0)] = Field(
        0, description="rolling phases: pause after a batch, before its checks are repeated and the next batch starts"
    )
    new_hosts: Literal["first", "last"] = Field(
        "first", description="rolling phases: whether hosts that do not run the service yet go first or last"
    )
    last: str | None = Field(None, description="the host to change last, e.g. etcd-leader")
    only_with_changes: bool = Field(False, description="apply only if a later phase has changes")
    low_priority: bool = Field(False, description="run at low CPU and I/O priority")
    max_failures: Annotated[int, Field(ge=0)] = Field(0, description="failed hosts tolerated before the phase stops")
    always: bool = Field(False, description="run the checks even if nothing changed")
    when_changed: tuple[Slug, ...] = Field((), description="also run the checks if these phases change any host")


class Playbook(Section):
    """A named list of phases."""

    name: Slug
    description: str = ""
    phases: tuple[Phase, ...]

    @model_validator(mode="after")
    def _validate_phases(self) -> Playbook:
        defined: set[str] = set()
        for phase in self.phases:
            if phase.phase in defined:
                raise ValueError(f"the phase {phase.phase!r} is defined twice")
            for needed in (*(phase.after or ()), *(phase.after_all or ())):
                if needed not in defined:
                    raise ValueError(f"phase {phase.phase!r} waits for {needed!r}, which is not an earlier phase")
            defined.add(phase.phase)
        for phase in self.phases:
            if unknown := [name for name in phase.when_changed if name not in defined]:
                raise ValueError(f"phase {phase.phase!r}: when_changed names {unknown[0]!r}, which is not a phase")
        return self

    @property
    def components(self) -> frozenset[str]:
        """The names of the components in all phases."""
        return frozenset(name for phase in self.phases for name in phase.components)

    def prerequisites(self, phase: Phase) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the phases that `phase` waits for on the same host, and on all hosts."""
        if phase.after is None and phase.after_all is None:
            return (), tuple(earlier.phase for earlier in self.phases[: self.phases.index(phase)])
        return phase.after or (), phase.after_all or ()
