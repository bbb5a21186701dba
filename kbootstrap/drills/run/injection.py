"""The fault's life cycle: schedule its automatic undo on the hosts, inject it, observe it, and always undo it."""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Fault
from kbootstrap.drills.power.heartbeats import start_heartbeats
from kbootstrap.drills.power.watchdog import SWITCH_SECONDS
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run.arm import arm, drill_marker, run_undo
from kbootstrap.drills.run.interrupts import uninterruptible
from kbootstrap.drills.run.state import DrillState, format_error
from kbootstrap.drills.run.steady import PARALLEL_WHILE_PROBING, wait_until_no_failures, wait_until_steady
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import Advice, CheckFailed, KbootstrapError
from kbootstrap.interruption import advise_if_interrupted
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

ARMED_MARGIN = 30.0
"""How long after the drill's own undo the armed undo would run."""

QUIET_SECONDS = 0.5
"""The pause before the fault, so that requests that the preparation delayed do not count as its outage."""

AWAIT_PAUSE = 0.25

CALM_SECONDS = 3.0
"""The time without a failed request after which the cluster counts as recovered."""

CALM_TIMEOUT = 60.0


def inject_and_undo(ctx: DrillContext, state: DrillState, fault: Fault, awaits: Sequence[Condition]) -> None:
    """Inject the fault, observe it, and always undo it."""
    advise_if_interrupted(Advice("the drill's fault is undone when its timer expires; then run {}", "status"))
    with ExitStack() as stack:

        def inject() -> None:
            seconds = (max_fault_seconds(fault, awaits) + ARMED_MARGIN) * ctx.scale
            _prepare(ctx, state, fault, awaits, seconds)
            if not state.drill.cuts_power:
                ctx.timeline.note(EventKind.FAULT, fault.title, ", ".join(fault.hosts))
                _run_fault_scripts(ctx, fault)
            else:
                if ctx.power is not None:
                    log = state_dir(ctx.cluster.name) / f"{ctx.owner.run}.power.log"
                    stack.enter_context(ctx.power.with_watchdog(fault.hosts, SWITCH_SECONDS + seconds, log))
                _cut_power(ctx, fault)
            _observe(ctx, state, fault, awaits)

        try:
            _attempt(state, inject)
        except KeyboardInterrupt:
            state.interrupted = True
            state.problems.append("the drill was interrupted, and its fault was undone")
        with uninterruptible() as interrupted:
            _recover(ctx, state, fault)
        advise_if_interrupted(None)
        if interrupted():
            state.interrupted = True
            ctx.timeline.note(EventKind.NOTE, "an interrupt was received during the undo")


def _attempt(state: DrillState, work: Callable[[], None]) -> None:
    """Run `work` and record any error as a problem, so that the undo still runs."""
    try:
        work()
    except KbootstrapError as error:
        state.problems.append(format_error(error))
    except Exception as error:
        state.problems.append(f"internal error in kbootstrap: {type(error).__name__}: {error}")


def _prepare(ctx: DrillContext, state: DrillState, fault: Fault, awaits: Sequence[Condition], seconds: float) -> None:
    """Prepare the fault, and start timers on the hosts that revert it after `seconds`, even without this machine."""
    mark = drill_marker(ctx.owner, state.drill.name)
    if fault.before is not None:
        ahead = fault.before_seconds * ctx.scale
        arm(ctx.connections, fault.undo, mark, ahead + seconds)
        began = time.monotonic()
        fault.before(ctx)
        if (took := time.monotonic() - began) > ahead:
            raise CheckFailed(
                f"preparing the fault took {took:.0f} s, but only {ahead:.0f} s are allowed, so it was not injected;"
                " for slow hosts, raise timeouts: {scale} in the inventory"
            )
    for condition in awaits:
        condition.prepare(ctx)
    arm(ctx.connections, fault.undo, mark, seconds)
    ctx.timeline.note(EventKind.ARMED, f"the undo runs automatically after {seconds:.0f} s")
    time.sleep(QUIET_SECONDS)


def max_fault_seconds(fault: Fault, awaits: Sequence[Condition]) -> float:
    """Return the maximum seconds for which the fault is observed."""
    return max([fault.seconds, *(condition.seconds for condition in awaits)])


def _cut_power(ctx: DrillContext, fault: Fault) -> None:
    """Power the hosts off. The fault is timed from the last heartbeat of the first host to go down."""
    heartbeats = start_heartbeats({host: ctx.connections[host] for host in fault.hosts})
    ctx.powered_off = frozenset(fault.hosts)
    gone = time.monotonic()
    try:
        if ctx.power is not None:
            ctx.power.turn_off(fault.hosts)
        else:
            _run_fault_scripts(ctx, fault)
        gone = heartbeats.wait_until_stopped()
    finally:
        ctx.timeline.note(EventKind.FAULT, fault.title, ", ".join(fault.hosts), at=gone)


def _run_fault_scripts(ctx: DrillContext, fault: Fault) -> None:
    def inject(host: str, connection: Connection) -> None:
        connection.run_script(sh(t"set -eu\n{fault.inject[host]}\n")).require(
            f"could not inject the fault ({fault.title})"
        )

    ctx.run_on(tuple(fault.inject), inject)


def _observe(ctx: DrillContext, state: DrillState, fault: Fault, awaits: Sequence[Condition]) -> None:
    """Wait for the fault's duration, and until every awaited condition is met or has timed out."""
    began = time.monotonic()
    pending = list(awaits)
    while True:
        for condition in list(pending):
            description = condition.check(ctx)
            after = time.monotonic() - began
            if description is not None:
                pending.remove(condition)
                state.met_at[condition.what] = time.monotonic()
                ctx.timeline.note(condition.kind, description)
            elif after > condition.seconds * ctx.scale:
                pending.remove(condition)
                ctx.timeline.note(EventKind.NOTE, f"not within {after:.0f} s: {condition.what}")
        if not pending and time.monotonic() - began >= fault.seconds:
            return
        time.sleep(AWAIT_PAUSE)


def _recover(ctx: DrillContext, state: DrillState, fault: Fault) -> None:
    """Undo the fault and wait for the steady state."""
    ctx.timeline.note(EventKind.RECOVER, "undoing the fault")
    if state.drill.cuts_power:
        _attempt(state, lambda: _restore_power(ctx, fault))
    if fault.recover is not None and not state.interrupted:
        _attempt(state, partial(fault.recover, ctx))
    _attempt(state, lambda: _undo(ctx, state, fault))
    _attempt(state, lambda: _wait_for_recovery(ctx, state))


def _wait_for_recovery(ctx: DrillContext, state: DrillState) -> None:
    timeout = state.drill.recovery_timeout * ctx.scale
    health = wait_until_steady(ctx.cluster, ctx.connections, timeout, PARALLEL_WHILE_PROBING)
    at = time.monotonic()
    if health.problems:
        state.problems += [f"no recovery within {timeout:.0f} s of undoing the fault", *health.problems]
        return
    failed = wait_until_no_failures(ctx.recording, health.began, CALM_SECONDS, CALM_TIMEOUT)
    if failed:
        state.problems += [f"requests fail {CALM_TIMEOUT:.0f} s after the cluster became healthy", *failed]
        return
    ctx.timeline.note(EventKind.STEADY_AGAIN, "the cluster has recovered", at=at)


def _undo(ctx: DrillContext, state: DrillState, fault: Fault) -> None:
    if by_itself := run_undo({host: ctx.connections[host] for host in fault.undo}):
        state.problems.append(f"the undo on {', '.join(by_itself)} ran automatically before the drill ended")


def _restore_power(ctx: DrillContext, fault: Fault) -> None:
    if ctx.power is not None:
        ctx.power.turn_on(fault.hosts)
    ctx.reconnect(fault.hosts)
    ctx.timeline.note(EventKind.NOTE, f"SSH is available on {', '.join(fault.hosts)}")
