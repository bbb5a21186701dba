"""The definition of a drill: its fault, its undo and its budget. Data only."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.results.result import EventKind, Limit, Measurement, TimelineEvent, first_time
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.recording import Observation
from kbootstrap.shell import Script

STEADY_SECONDS = 120.0
"""Default timeout from the undo until the cluster is back in its steady state."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault to inject into hosts.

    `inject` and `undo` map hosts to shell scripts that inject and revert the fault. The undo is armed on the host
    before the fault is injected, must be idempotent, and runs even if the control machine is lost.

    `before` runs after the undo is armed and before the fault, within `before_seconds`. `recover` runs before the undo,
    for steps that only the control machine can perform. `seconds` is the minimum observation time.
    """

    title: str
    hosts: tuple[str, ...]
    inject: Mapping[str, Script] = field(default_factory=dict)
    undo: Mapping[str, Script] = field(default_factory=dict)
    seconds: float = 8.0
    before: Callable[[DrillContext], None] | None = None
    before_seconds: float = 90.0
    recover: Callable[[DrillContext], None] | None = None
    expected: tuple[Condition, ...] = ()
    """Conditions that depend on what the target hosts have installed. Each one's timeout is also its budget."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition that must be met during the fault. `check` returns a description once it is met, None until then.

    The limit with the same name (`what`) measures the time it takes. Waiting stops after `seconds`.
    """

    what: str
    seconds: float
    check: Callable[[DrillContext], str | None]
    kind: EventKind = EventKind.NOTE
    prepare: Callable[[DrillContext], None] = lambda _ctx: None
    """Called just before the fault."""


@dataclass(frozen=True, slots=True)
class Evidence:
    """The input for measuring a drill: its timeline, the probes' requests, and the time when each condition was met."""

    moments: Sequence[TimelineEvent]
    observation: Observation
    met_at: Mapping[str, float] = field(default_factory=dict)
    durable_until: float | None = None
    """The time after which a restore was allowed to lose writes; None if there was no restore."""

    @property
    def fault_at(self) -> float:
        """The time at which the fault began, or at which the observation ended if there was no fault."""
        at = first_time(self.moments, EventKind.FAULT)
        return self.observation.ended if at is None else at


@dataclass(frozen=True, slots=True)
class Rule:
    """One entry of a drill's budget: a limit, and the function that measures the actual value."""

    limit: Limit
    measure: Callable[[Limit, Evidence], Measurement]


@dataclass(frozen=True, slots=True)
class Drill:
    """The definition of a failover drill: which fault it injects, and which outage (`budget`) it allows.

    `budget` and `conditions` may depend on the cluster's configuration. `prepare` inspects the cluster in its steady
    state and selects the target hosts; it raises NotPossible. `needs` uses only the inventory and returns the reason
    why the drill cannot run, if any. `recovery_timeout` is the timeout from the undo until the steady state.
    """

    name: str
    title: str
    loses: Callable[[Cluster], str | None]
    """The data that the drill can lose, in words; None if it can lose none. No suite in production loses any."""
    budget: Callable[[Cluster], tuple[Rule, ...]]
    prepare: Callable[[DrillContext], Fault]
    conditions: Callable[[Cluster], tuple[Condition, ...]] = lambda _cluster: ()
    needs: Callable[[Cluster], str | None] = lambda _cluster: None
    breaks_quorum: bool = False
    cuts_power: bool = False
    """Whether the fault powers its hosts off. The undo then restores power."""
    recovery_timeout: float = STEADY_SECONDS
    alert: str | None = None
    """The alert that the add-on `monitoring` must raise; None if the fault ends before anybody should be paged."""
    in_suite: bool = True
    """Whether `drill suite`, and so a schedule, includes the drill. Otherwise it runs only when it is named."""
    in_foreign_suite: bool = True
    """Whether it does so on another tool's cluster too. Its schedules must not gain a disruptive drill."""
    limits_pods: bool = False
    """Whether the outages that a pod sees have the budgets of `pod_budgets`. Otherwise they are only reported."""
    stalls_watches: bool = False
    """Whether an apiserver keeps its connections alive without sending changes, so that clients do not notice."""
    write_rate: float = 0.0
    """Writes per second that go to etcd even while the other probes slow down; 0 lets them all slow down."""
    address_pool: Callable[[Cluster], str] = lambda _cluster: ""
    """The pool of MetalLB from which the probe application gets an external address, if it needs one."""
