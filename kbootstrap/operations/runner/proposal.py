"""Operations, and the proposals that they make: flat lists of stages, each with scripts or a Python action."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from enum import Enum, auto
from typing import Any, NamedTuple, Protocol, cast

from kbootstrap.engine.plan import Plan, Task, joined
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import Advice
from kbootstrap.events import HERE, ChangeMade, reported_phase
from kbootstrap.guards.drain_checks import Evictions
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Request
from kbootstrap.shell import Script
from kbootstrap.steps.effects import Effect
from kbootstrap.steps.step import Change, fingerprint
from kbootstrap.transport.connection import Connection


@dataclass(frozen=True, slots=True)
class Needs:
    """The hosts that an operation needs. Those with another role than worker are always connected, if reachable."""

    limit: tuple[str, ...] = ()
    """The targets, as `--limit` selects them. Each must be reachable, unless it is optional or in maintenance."""
    optional: Collection[str] = ()
    """The targets that are left out if they are unreachable."""
    including: Collection[str] = ()
    """The hosts that are not skipped if they are in maintenance."""
    peers: Collection[str] = ()
    """More hosts to connect and lock, if reachable, for `Run.peers`."""
    if_lost: Callable[[Cluster, Sequence[str], Mapping[str, Connection]], Advice] | None = lost_host_advice
    """The advice for required hosts that are lost permanently."""
    lock: bool = True
    """False for what is safe beside any other operation, and must not wait for one."""
    lock_wait: timedelta = timedelta()


@dataclass(frozen=True, slots=True)
class Stage:
    """A part of an operation: its changes, and the function that applies them as they were confirmed.

    `apply` gets the current run. A stage that can be planned only after those before it has one change that says so,
    and returns its Plan. One that changes the run for the later stages returns `Applied`.
    """

    plan: Plan
    apply: Callable[[Run, Plan], object]


def in_order(*parts: Stage | Sequence[Stage]) -> list[Stage]:
    """Return the stages of an operation's parts, each of which has one, several or none."""
    return [stage for part in parts for stage in ([part] if isinstance(part, Stage) else part)]


class Applied(NamedTuple):
    """The run after a stage, and the stage's changes if it has planned them late."""

    run: Run
    plan: Plan | None = None


def action(
    phase: str,
    title: str,
    work: Callable[[Run], object],
    *,
    host: str = HERE,
    effects: Iterable[Effect] = (),
    losses: Iterable[str] = (),
    reported: bool = True,
) -> Stage:
    """Return a stage with one change, which a Python function makes. Without `reported`, that emits its own events."""

    def apply(run: Run, _plan: Plan) -> object:
        if not reported:
            return work(run)
        with reported_phase(run.emit, phase, host):
            result = work(run)
            run.emit(ChangeMade(phase, host, title))
        return result

    change = Change(title, Script(), fingerprint(title), effects=frozenset(effects), losses=tuple(losses))
    return Stage(Plan(Playbook(name=phase, phases=(Phase(phase=phase),)), (Task(phase, host, (change,)),)), apply)


class Prompt(Enum):
    """How the user confirms a proposal, unless `--yes` has."""

    NONE = auto()
    ON_TERMINAL = auto()
    """Yes or no; without a terminal, the run goes on."""
    YES_NO = auto()
    CLUSTER_NAME = auto()


@dataclass(frozen=True, slots=True)
class Proposal[S]:
    """What an operation would do. The runner checks its preconditions, has it confirmed, and applies it."""

    run: Run
    stages: Sequence[Stage]
    prompt: Prompt = Prompt.NONE
    _: KW_ONLY
    summary: S = field(default=cast("Any", None))
    """What the command shows before and after the run. Its stages fill in what only they can know."""
    around: Callable[[Run], AbstractContextManager[object]] = nullcontext
    """Held while the stages are applied, such as probes. If it yields a Run, the stages get that one."""
    health: Cluster | None = None
    """The cluster as it is afterward, if the run must wait until its API and DNS work."""
    then: tuple[str, ...] = ()
    """If the run only reaches a pause: the command that continues from there."""

    @property
    def plan(self) -> Plan:
        """The changes of all stages."""
        return joined([stage.plan for stage in self.stages])

    @property
    def confirms_losses(self) -> bool:
        """Whether the prompt, or `--yes`, covers all losses: they are files of hosts, and are listed before it."""
        plan = self.plan
        return self.prompt in (Prompt.YES_NO, Prompt.CLUSTER_NAME) and plan.losses == plan.deletions


class Operation[S](Protocol):
    """A command that changes a cluster, as an immutable value with its options."""

    @property
    def request(self) -> Request: ...

    def needs(self, cluster: Cluster) -> Needs:
        """Return the hosts to connect. Raises InvalidInput."""
        ...

    def propose(self, run: Run) -> Proposal[S]:
        """Read the hosts and plan, without changing them. Raises PreflightFailed for the operation's own checks."""
        ...


@dataclass(frozen=True, slots=True)
class Outcome[S]:
    """The changes that a run has made, or that a dry run would make and the pods that it would evict."""

    run: Run
    plan: Plan
    summary: S
    evictions: Evictions = field(default_factory=dict)
