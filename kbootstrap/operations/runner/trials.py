"""Put a plan on trial, if its command tests its work, and record what a failed trial leaves behind."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager

from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import ChangeMade, Event, Note, Sink
from kbootstrap.guards.catalogue import SMOKE_TEST, UNDO
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.recorder import NOTHING_LEFT
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.admission import REJECTED
from kbootstrap.records.generations import changed_keys
from kbootstrap.records.request import Kind
from kbootstrap.rollouts.reopening import with_cordoned_first, with_open_tests
from kbootstrap.rollouts.report import explain, is_rejected
from kbootstrap.rollouts.rollout import Rollout
from kbootstrap.rollouts.terms import Terms
from kbootstrap.smoke.api import Tester
from kbootstrap.steps.effects import SwitchesCa
from kbootstrap.transport.connection import Connection

_CONFIGURING = frozenset({Kind.UP, Kind.PLAYBOOK})
_TESTING = frozenset({*_CONFIGURING, Kind.UPGRADE, Kind.REBOOT, Kind.PATCH})
"""The others run the phases of `up` without its trials: a repair must not wait for them."""
_SWITCHES_CA = (
    "certificates of another CA are replaced, so the smoke test runs only at the end. If the cluster's CA has changed,"
    " restart the pods that use the API, also those of CoreDNS and the add-ons, once the phase `nodes` has ended"
)


def with_trials(run: Run, cluster: Cluster, plan: Plan) -> Plan:
    """Return the plan with the work that earlier trials have left."""
    if run.request.kind not in _TESTING:
        return plan
    if plan.changes or run.taken_over:
        plan = with_cordoned_first(plan, Tester(cluster, run.connections, run.request.kind.command))
    return plan if SMOKE_TEST in run.skipped_guards else with_open_tests(plan, run.memory, _keys(run, cluster))


def _keys(run: Run, cluster: Cluster) -> Sequence[str]:
    """Return the inventory's keys that the run changes. A reboot applies none."""
    return () if run.request.kind in (Kind.REBOOT, Kind.PATCH) else changed_keys(run.records, cluster)


@contextmanager
def trying(
    run: Run, cluster: Cluster, connections: Mapping[str, Connection], plan_ctx: PlanContext
) -> Iterator[tuple[Sink, Rollout | None]]:
    """Yield the sink for a plan's events, and its trials if it has any. A failure gets their details and advice."""
    kind, plan = run.request.kind, plan_ctx.plan
    if kind not in _TESTING or not plan.changes:
        yield run.emit, None
        return
    earlier = run.memory.pop(REJECTED, "").split()
    applied: set[tuple[str, str]] = set()

    def emit(event: Event) -> None:
        if isinstance(event, ChangeMade):
            applied.add((event.phase, event.host))
        run.emit(event)

    is_rotating = any(operation.kind is Kind.ROTATE for operation in run.unfinished)
    terms = Terms(
        Tester(cluster, connections, kind.command),
        run.emit,
        run.memory,
        targets={*plan_ctx.contexts},
        keys=_keys(run, cluster),
        is_rotating=is_rotating,
        switches_ca=SwitchesCa() in plan.effects and not is_rotating,  # a rotation distributes the trust first
        only_warns=plan.playbook.name == "downgrade" and kind is Kind.UPGRADE,
    )
    if terms.switches_ca:
        run.emit(Note(_SWITCHES_CA, level="warning"))
    rollout = Rollout(terms, plan, run.skipped_guards | (set() if kind in _CONFIGURING else {UNDO}))
    seen = plan_ctx.seen.values()
    is_new = not any(task.serving for task in plan.tasks) and not any(facts.get(HAS_DATA, False) for facts in seen)
    is_new = is_new and len(plan_ctx.contexts) == len(cluster.hosts)
    is_down = any(NODES in facts for facts in seen) and not any(facts.get(NODES, None) for facts in seen)
    try:
        with rollout.testing(is_new=is_new, has_api=not is_down):
            yield emit, rollout
    except KbootstrapError as error:
        if is_rejected(error, rollout):
            _record_rejection(error, run, rollout, applied, earlier)
        raise


def _record_rejection(
    error: KbootstrapError, run: Run, rollout: Rollout, applied: set[tuple[str, str]], earlier: Collection[str]
) -> None:
    """Explain the error. The operation stays unfinished only while a host has a part of the change."""
    for trial in rollout.failed:
        (applied.add if trial.has_change else applied.discard)((trial.task.phase, trial.task.host))
    names = {*earlier, *(host for _, host in applied)}
    changed = [host.name for host in run.cluster.hosts if host.name in names]
    explain(error, rollout, run.request, changed)
    if run.request.kind in _CONFIGURING:
        is_clean = not changed and not run.taken_over
        run.memory[NOTHING_LEFT if is_clean else REJECTED] = " ".join(changed)
