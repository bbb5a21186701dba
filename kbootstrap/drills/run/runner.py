"""Run one drill: check the steady state, arm the undo, inject the fault, observe, always undo, and evaluate."""

import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import DrillRefused, NotPossible
from kbootstrap.drills.model.measure import READS, WRITES, last_outage_end
from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.power.power import power_of
from kbootstrap.drills.results.result import DrillResult, EventKind, Verdict
from kbootstrap.drills.run.arm import read_markers, run_undo
from kbootstrap.drills.run.guards import require_permission, require_quorum, require_steady, require_watchdog
from kbootstrap.drills.run.injection import inject_and_undo, max_fault_seconds
from kbootstrap.drills.run.interrupts import interruptible
from kbootstrap.drills.run.monitor import EventParser, monitoring
from kbootstrap.drills.run.readers import member_readers
from kbootstrap.drills.run.state import DrillState, describe_settings, evaluate
from kbootstrap.drills.run.steady import PARALLEL_WHILE_PROBING, check_health, wait_until_no_failures, wait_until_steady
from kbootstrap.engine.journal import JournalEntry, append_to_journals, current_time, log_events, state_dir
from kbootstrap.engine.lock import hold_lock, new_owner
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.pace import (
    BASELINE_SECONDS,
    BASELINE_TIMEOUT,
    give_up,
    local_load,
    wait_until_fast,
)
from kbootstrap.probes.recording import Recording
from kbootstrap.workflows.converge.dry_run import require_unlocked
from kbootstrap.workflows.history import DRILL_PREFIX
from kbootstrap.workflows.hosts.access import connect_hosts, connect_reachable
from kbootstrap.workflows.probing.probing import ProbeSettings, probe_cluster

GRACE_SECONDS = 6.0
"""Grace period for transient problems at the start, such as a proxy that waits for three successful checks."""

REQUESTS_PER_BUDGET = 5
"""How many requests of a probe should fit into the shortest outage that a drill allows."""


@dataclass(frozen=True, slots=True)
class DrillOptions:
    """The options of a drill run. `confirmed_cluster` names the production cluster that the user has confirmed."""

    confirmed_cluster: str | None = None
    rate: float | None = None
    """Maximum requests per second of each probe, which also caps the worker rate; None uses the inventory's value."""
    identity: Path | None = None
    """The private key of backups, for drills that restore one."""


def run_drill(cluster: Cluster, drill: Drill, order: DrillOptions, emit: Sink) -> DrillResult:
    """Run a drill. A refusal is reported in the result. The fault is always undone, even after an interrupt.

    Raises unexpected errors, and KeyboardInterrupt if interrupted before any change.
    """
    owner = new_owner(f"{DRILL_PREFIX}{drill.name}")
    state = DrillState(drill, cluster, owner, Timeline(emit))
    try:
        require_permission(cluster, order.confirmed_cluster)
        if (why := drill.needs(cluster)) is not None:
            raise NotPossible(f"not possible here: {why}")
        with interruptible(), _open_context(state, order, emit) as (ctx, sink):
            return _measure_fault(ctx, state, order, sink)
    except DrillRefused as refused:
        state.problems += (*refused.reasons, *([refused.hint] if refused.hint else []))
        return replace(state.result(Verdict.REFUSED), possible=not isinstance(refused, NotPossible))
    except KbootstrapError as error:
        if state.timeline.first(EventKind.FAULT) is not None:
            raise
        state.problems.append(str(error))
        return state.result(Verdict.REFUSED)


def find_refusals(cluster: Cluster, drills: Sequence[Drill], order: DrillOptions) -> Sequence[str]:
    """Return why these drills would be refused now, before their probes start. Only reads from the hosts."""
    try:
        require_permission(cluster, order.confirmed_cluster)
        if impossible := [f"{drill.name}: {why}" for drill in drills if (why := drill.needs(cluster))]:
            return impossible
        with connect_hosts(cluster) as connections:
            require_unlocked(connections)
            deadline = time.monotonic() + GRACE_SECONDS * cluster.settings.timeouts.scale
            return wait_until_steady(lambda: check_health(cluster, connections), deadline).problems
    except DrillRefused as refused:
        return [*refused.reasons, *filter(None, [refused.hint])]
    except KbootstrapError as error:
        return [str(error)]


@contextmanager
def _open_context(state: DrillState, order: DrillOptions, emit: Sink) -> Iterator[tuple[DrillContext, Sink]]:
    """Connect to the cluster, lock it and wait for its steady state. Raises DrillRefused, Locked."""
    cluster, owner = state.cluster, state.owner
    with ExitStack() as stack:
        connections, failures = stack.enter_context(connect_reachable(cluster))
        require_steady([f"{host} is unreachable: {failure.message}" for host, failure in failures.items()])
        locks = stack.enter_context(ExitStack())
        locks.enter_context(hold_lock(connections, owner))
        sink = stack.enter_context(log_events(state_dir(cluster.name), owner.run, emit))
        state.timeline.emit = sink
        timeout = GRACE_SECONDS * cluster.settings.timeouts.scale
        if left := read_markers(connections):
            run_undo(connections)
            timeout = state.drill.recovery_timeout
            for host, mark in left.items():
                how = (
                    f"the host undid the fault at {mark.reverted_at}" if mark.reverted_at else "its fault is now undone"
                )
                state.remarks.append(
                    f"{host}: the drill {mark.drill} of {mark.who} ({mark.since}) was interrupted; {how}"
                )
        seen = wait_until_steady(lambda: check_health(cluster, connections), time.monotonic() + timeout)
        require_steady(seen.problems)
        power = power_of(cluster)
        holders = frozenset(seen.status.vip_holders)
        ctx = DrillContext(
            cluster, connections, owner, state.timeline, power, seen.status, locks, order.identity, holders=holders
        )
        state.setting = describe_settings(cluster, seen.status)
        yield ctx, sink


def _measure_fault(ctx: DrillContext, state: DrillState, order: DrillOptions, emit: Sink) -> DrillResult:
    """Start the probes, take a baseline, inject the fault and evaluate it. No fault is injected on overloaded hosts."""
    cluster, drill = ctx.cluster, state.drill
    rate = order.rate or cluster.settings.drills.probe_rates.control
    awaits = drill.conditions(cluster)
    limits = [rule.limit for rule in drill.budget(cluster)]

    @cache
    def fault() -> Fault:
        """Select the fault and its hosts, once. Call it after the probe pods start: a drill may target their node."""
        selected = drill.prepare(ctx)
        require_quorum(cluster, drill, selected)
        require_watchdog(drill, ctx.power)
        ctx.targets = state.hosts = selected.hosts
        return selected

    settings = ProbeSettings(
        rate=rate,
        needed_rate=max((REQUESTS_PER_BUDGET / one.seconds for one in limits if one.probes and one.seconds), default=0),
        # Load balancers are not nodes, so they do not expose NodePorts.
        entry="nodes" if cluster.settings.endpoint.mode == "external" else "endpoint",
        watch=True,
        etcd=True,
        etcd_rate=min(drill.write_rate, rate),
        worker_rate=min(cluster.settings.drills.probe_rates.worker, rate),
        fault_hosts=lambda: fault().hosts,
        readers=member_readers(cluster, ctx.connections),
        address_pool=drill.address_pool(cluster),
    )
    with ExitStack() as journal:
        with probe_cluster(cluster, ctx.connections, emit, settings) as recording:
            ctx.recording = recording
            if not recording.unclear:
                _recheck_cluster(ctx, drill, fault())
                _wait_for_baseline(recording)
            if recording.unclear:
                state.problems.append(recording.unclear)
                return state.result(Verdict.NOT_MEASURED)
            state.notes.append(f"each probe sent up to {recording.limit:g} requests a second")
            if order.rate is not None and recording.limit < order.rate:
                state.remarks.append(
                    f"--probe-rate {order.rate:g} is more than the cluster, or the route to it, sustains:"
                    f" {recording.limit:g} was used"
                )
            if recording.locations:
                state.notes.append(recording.locations)
            ctx.timeline.note(EventKind.STEADY, f"no request failed for {BASELINE_SECONDS:.0f} s")
            journal.enter_context(_record_in_journals(ctx, state))
            with _monitor_hosts(ctx, max_fault_seconds(fault(), awaits)):
                inject_and_undo(ctx, state, fault(), awaits)
        state.observation, state.durable_until = recording.observation(), ctx.durable_until
        at = last_outage_end(state.observation, ctx.timeline.first(EventKind.FAULT) or 0.0, (*READS, *WRITES))
        if at is not None:
            ctx.timeline.note(EventKind.SERVING, "the first successful request after the last failure", at=at)
        return evaluate(state)


def _wait_for_baseline(recording: Recording) -> None:
    """Wait until probe requests are fast; give up measuring if they stay slow. Raises DrillRefused if they fail."""
    if failed := wait_until_no_failures(recording, BASELINE_SECONDS, time.monotonic() + BASELINE_TIMEOUT):
        rate = min(recording.limit, recording.samples().lowest_limit(time.monotonic()))
        raise DrillRefused(
            f"requests fail before the fault is injected, at {rate:g} a second per probe{local_load()}",
            failed,
            hint="timeouts mean overloaded hosts or lost packets; for other errors, run `kbootstrap verify`",
        )
    if slowest := wait_until_fast(recording, BASELINE_SECONDS, time.monotonic() + BASELINE_TIMEOUT):
        give_up(recording, slowest)


def _recheck_cluster(ctx: DrillContext, drill: Drill, selected: Fault) -> None:
    """Recheck health and targets: leaders or the VIP may have moved while the probes started. Raises DrillRefused."""
    deadline = time.monotonic() + GRACE_SECONDS * ctx.scale
    seen = wait_until_steady(lambda: check_health(ctx.cluster, ctx.connections, PARALLEL_WHILE_PROBING), deadline)
    if seen.problems:
        raise DrillRefused(
            f"the cluster was healthy until the probes started, and is degraded now{local_load()}",
            seen.problems,
            hint="if `kbootstrap status` is healthy again, the hosts have no capacity to spare: stop other work on"
            " them, or try --probe-rate 2",
        )
    ctx.status, ctx.holders = seen.status, frozenset(seen.status.vip_holders)
    now = drill.prepare(ctx)
    if now.hosts != selected.hosts:
        raise DrillRefused(
            f"the target changed from {', '.join(selected.hosts)} to {', '.join(now.hosts)} since the drill began",
            hint="no fault was injected; run the drill again",
        )


def _monitor_hosts(ctx: DrillContext, fault_seconds: float) -> AbstractContextManager[None]:
    """Record VIP moves, elections and failure detections on the timeline while the context is open."""
    members = {f"{one.member:x}": name for name, one in ctx.status.members.items() if one is not None}
    names = {str(host.address): host.name for host in ctx.cluster.hosts}
    holders = {host.name for host in ctx.cluster.vip_hosts}

    def hold(host: str, has: bool) -> None:
        ctx.holders = ctx.holders | {host} if has else ctx.holders - {host}

    def parser_for(host: str) -> EventParser:
        vip = ctx.cluster.endpoint_host if host in holders else ""  # real servers of LVS have it too
        return EventParser(host, vip, members, names, ctx.timeline, hold)

    monitored = ctx.powered_on((*ctx.cluster.control_planes, *ctx.cluster.vip_hosts))
    return monitoring(monitored, ctx.owner.run, (fault_seconds + 600) * ctx.scale, parser_for, ctx.layout)


@contextmanager
def _record_in_journals(ctx: DrillContext, state: DrillState) -> Iterator[None]:
    """Record the drill's start and verdict in every host's journal. A missing end indicates an interrupted drill."""
    began = time.monotonic()
    owner = ctx.owner
    entry = JournalEntry(owner.run, current_time(), owner.who, owner.command, "started", 1)
    append_to_journals(ctx.connections, entry)
    try:
        yield
    finally:
        outcomes = {Verdict.PASSED: "ok", Verdict.CUT_SHORT: "interrupted"}
        outcome = outcomes.get(state.verdict or Verdict.CUT_SHORT, "failed")
        error = state.problems[0] if state.problems else ""
        seconds = round(time.monotonic() - began, 1)
        append_to_journals(
            ctx.connections, replace(entry, at=current_time(), outcome=outcome, seconds=seconds, error=error)
        )
