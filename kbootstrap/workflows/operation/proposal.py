"""Operations, and the proposals that they make: flat lists of stages, each with scripts or a Python action."""

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol

from kbootstrap.engine.plan import Plan, Task, joined
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.events import ChangeMade
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.effects import Effect
from kbootstrap.steps.step import Change, fingerprint
from kbootstrap.workflows.guards.drain_checks import Evictions
from kbootstrap.workflows.hosts.phases import HERE, reported_phase
from kbootstrap.workflows.operation.request import Needs, Request
from kbootstrap.workflows.operation.run import Run


@dataclass(frozen=True, slots=True)
class Stage:
    """A part of an operation: its changes, and the function that applies them as they were confirmed.

    A stage that can be planned only after those before it has one change that says so, and `apply` returns its Plan.
    """

    plan: Plan
    apply: Callable[[Plan], object]


def action(
    run: Run,
    phase: str,
    title: str,
    work: Callable[[], object],
    *,
    host: str = HERE,
    effects: Iterable[Effect] = (),
    reported: bool = True,
) -> Stage:
    """Return a stage with one change, which a Python function makes. Without `reported`, that emits its own events."""

    def apply(_plan: Plan) -> object:
        if not reported:
            return work()
        with reported_phase(run.emit, phase, host):
            result = work()
            run.emit(ChangeMade(phase, host, title))
        return result

    change = Change(title, "", fingerprint(title), effects=frozenset(effects))
    return Stage(Plan(Playbook(name=phase, phases=(Phase(phase=phase),)), (Task(phase, host, (change,)),)), apply)


class Prompt(Enum):
    """How the user confirms a proposal, unless `--yes` has."""

    NONE = auto()
    ON_TERMINAL = auto()
    """Yes or no; without a terminal, the run goes on."""
    YES_NO = auto()
    CLUSTER_NAME = auto()


@dataclass(frozen=True, slots=True)
class Proposal:
    """What an operation would do, after all its checks have passed."""

    stages: Sequence[Stage]
    prompt: Prompt = Prompt.NONE
    drains: Sequence[Collection[str]] | None = None
    """The batches of nodes that are drained; by default, those that the plans' guards drain."""
    around: Callable[[], AbstractContextManager[object]] = nullcontext
    """Held while the stages are applied, such as probes."""
    health: Cluster | None = None
    """The cluster as it is afterward, if the run must wait until its API and DNS work."""
    then: tuple[str, ...] = ()
    """If the run only reaches a pause: the command that continues from there."""

    @property
    def plan(self) -> Plan:
        """The changes of all stages."""
        return joined([stage.plan for stage in self.stages])


class Operation(Protocol):
    """A command that changes a cluster."""

    @property
    def request(self) -> Request: ...

    def needs(self, cluster: Cluster) -> Needs:
        """Return the hosts to connect. Raises InvalidInput."""
        ...

    def propose(self, run: Run) -> Proposal:
        """Gather facts, make all checks and plan, without changing a host. May refine `run`, such as its request."""
        ...


@dataclass(frozen=True, slots=True)
class Outcome:
    """The changes that a run has made, or that a dry run would make and the pods that it would evict."""

    plan: Plan
    evictions: Evictions = field(default_factory=dict)
