"""The runner of all operations that change a cluster.

    connect, identify, lock, admit, propose (gather, check, plan), confirm | record, apply, close, health

A dry run is the first part, without the lock.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from typing import Any

from tenacity import Retrying, retry_if_exception_type, stop_after_delay, wait_fixed

from kbootstrap.engine.journal import log_events, state_dir
from kbootstrap.engine.lock import hold_lock, locked_error, new_owner, parse_owner_file
from kbootstrap.engine.plan import Plan, joined
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.engine.version_record import RECORDED_VERSION, require_not_newer
from kbootstrap.errors import (
    Advice,
    CheckFailed,
    Command,
    InvalidInput,
    KbootstrapError,
    Locked,
    PreflightFailed,
    Unreachable,
    advised_commands,
)
from kbootstrap.events import Event, Note, PhaseFinished, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS
from kbootstrap.facts.installed.runs import OWNER_FILE, LockOwnerFile
from kbootstrap.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.guards.drain_checks import Drains, drained_nodes, list_evictions, require_drains, warn_of_drain_blockers
from kbootstrap.health.ready import require_working
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.status import read_status
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.hosts.gather import FactsOfHost, gather_facts_over
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.runner.away import require_quorum_without_away
from kbootstrap.operations.runner.identity import identify_hosts, require_current_inventory
from kbootstrap.operations.runner.losses import Confirm, confirm_losses, decline
from kbootstrap.operations.runner.proposal import Needs, Operation, Outcome, Proposal
from kbootstrap.operations.runner.recorder import Recorder
from kbootstrap.operations.runner.run import Mode, Run
from kbootstrap.operations.runner.stages import require_initial_checks
from kbootstrap.operations.runner.targets import select_targets, skip_drained
from kbootstrap.records.admission import admit, are_admitted, way_on
from kbootstrap.records.inventory_history import history_facts
from kbootstrap.records.local_state import claim_local_state
from kbootstrap.records.record import holds_record
from kbootstrap.records.request import Kind
from kbootstrap.records.unfinished import operation_facts, unfinished_operations

LOCK_PAUSE_SECONDS = 15
_UNCHANGED = "; nothing was changed"
_LOCK = LockOwnerFile(OWNER_FILE)


@dataclass(frozen=True, slots=True)
class Operator:
    """Who runs an operation. With the defaults, nobody is asked, and no data loss is confirmed."""

    emit: Sink
    mode: Mode = Mode.APPLY
    arguments: Command = ()
    """The command, without the options that belong to one machine or terminal."""
    resumed: str = ""
    """The ID of the run that `kbootstrap resume` continues."""
    review: Callable[[Run, Proposal], None] = lambda _run, _proposal: None
    """Shows a proposal, and raises if the user declines it."""
    accept_losses: Confirm = decline
    allowed: AllowedLosses = NO_LOSSES
    """The data that drains may delete permanently."""


def run_operation(cluster: Cluster, operation: Operation, operator: Operator) -> Outcome:
    """Run an operation. An error with exit code 3, 5 or 6 means that no host was changed."""
    needs, request = operation.needs(cluster), operation.request
    wanted = [host.name for host in apply_limit(cluster, needs.limit)]
    request = replace(
        request,
        hosts=request.hosts or (tuple(wanted) if len(wanted) < len(cluster.hosts) else ()),
        arguments=request.arguments or operator.arguments or tuple(request.kind.split()),
    )
    named = {*wanted, *needs.peers}
    hosts = [host for host in cluster.hosts if host.name in named or not host.is_only_worker]
    with connect_unidentified(cluster, hosts) as (connections, failures):
        owner = new_owner(request.title or request.kind)
        run = Run(cluster, connections, request, owner, operator.emit, operator.mode, unreachable=failures)
        run.allowed, recorder = operator.allowed, Recorder(run)
        with run.locks, run.resources:
            _read(run, lambda _host: (RECORDED_VERSION, _LOCK, MAINTENANCE, *MEMBERSHIP_FACTS))
            identify_hosts(run, {*wanted} - {*needs.optional})
            skip_drained(run, needs)
            _lock(run, needs, recorder)
            _read(run, _cluster_facts)
            skip_drained(run, needs)  # again: a drain may have ended while this run waited for the lock
            with _advising_like_status(cluster, run):
                _admit(run, operator)
                require_current_inventory(run)
                select_targets(run, needs, wanted)
                proposal = operation.propose(run)
            drains = _check(run, proposal)
            operator.review(run, proposal)
            proposal = _with_confirmed_losses(run, proposal, operator)
            if run.dry_run:
                return Outcome(proposal.plan, list_evictions(run.cluster, run.connections, drains))
            claim_local_state(run.identity)
            with nullcontext() if request.kind.is_recorded else _advising_like_status(cluster, run):
                return Outcome(_apply(run, proposal, recorder))


def _cluster_facts(host: Host) -> Sequence[Fact[Any]]:
    return (MAINTENANCE, *operation_facts(host), *history_facts(host)) if holds_record(host) else ()


def _read(run: Run, facts_of: FactsOfHost) -> None:
    """Add facts to the run's records. A host that cannot be read counts as unreachable."""
    found = gather_facts_over(run.cluster, run.connections, facts_of)
    failures = {name: Unreachable(why.reason, host=name, hint=why.hint) for name, why in found.unread.items()}
    run.unreachable = {**run.unreachable, **failures}
    run.connections = {name: run.connections[name] for name in found.seen}
    run.records = {name: run.records.get(name, Facts()).merged(facts) for name, facts in found.seen.items()}


def _lock(run: Run, needs: Needs, recorder: Recorder) -> None:
    """Lock the hosts and start the local event log. A dry run only fails where the real one would."""
    if not needs.lock:
        return
    if run.dry_run:
        for name in run.connections:
            require_not_newer(name, run.records[name][RECORDED_VERSION])
            if run.mode == Mode.DRY_RUN and (note := parse_owner_file(run.records[name][_LOCK])):
                raise locked_error(name, note[1])
        return
    Retrying(
        retry=retry_if_exception_type(Locked),
        stop=stop_after_delay(needs.lock_wait),
        wait=wait_fixed(LOCK_PAUSE_SECONDS),
        before_sleep=lambda state: run.emit(Note(f"waiting: {state.outcome and state.outcome.exception()}")),
        reraise=True,
    )(lambda: run.locks.enter_context(hold_lock(run.connections, run.owner)))
    log = run.resources.enter_context(log_events(state_dir(run.cluster.name), run.owner.run, run.emit))

    def emit(event: Event) -> None:
        if isinstance(event, PhaseFinished) and event.error:
            event = replace(event, error=event.error.replace(_UNCHANGED, ""))
        recorder.watch(event)
        log(event)

    run.emit = emit


def _admit(run: Run, operator: Operator) -> None:
    run.unfinished = unfinished_operations(run.records)
    try:
        run.taken_over = admit(run.unfinished, run.request, operator.resumed)
    except PreflightFailed as refusal:
        if run.mode != Mode.PLAN:
            raise
        run.emit(Note(f"would block the run: {refusal}; {refusal.hint}", level="warning"))
    run.resumed = next((one for one in run.taken_over if operator.resumed and one.run == operator.resumed), None)
    run.memory = {key: value for one in run.taken_over for key, value in one.memory.items()}


@contextmanager
def _advising_like_status(cluster: Cluster, run: Run) -> Iterator[None]:
    """Give an error the advice of `status` if its own is not admitted, or is a `resume` that may need a repair."""
    try:
        yield
    except KbootstrapError as error:
        commands, unfinished = advised_commands(error.hint), run.unfinished
        if unfinished and (commands == way_on(unfinished).commands or not are_admitted(unfinished, commands[:1])):
            status = replace(read_status(cluster), lock=None)  # the lock is this run's
            found = (one.hint for one in diagnose(status, cluster.settings) if one.code == "operation-unfinished")
            repair = next(found, None)
            if advised_commands(repair) not in ((), commands):
                error.hint = repair
        raise


def _check(run: Run, proposal: Proposal) -> Drains:
    """Make the checks that all operations share, and return the proposal's drains."""
    plans = [stage.plan for stage in proposal.stages]
    require_quorum_without_away(run.cluster, proposal.plan, run.maintenance)
    batches = [batch for plan in plans for batch in drained_nodes(plan)] if proposal.drains is None else proposal.drains
    drains = Drains(batches, run.allowed)
    (warn_of_drain_blockers if run.mode == Mode.PLAN else require_drains)(
        run.cluster, run.connections, drains, run.emit
    )
    # A rollout that its first health checks stop must not be recorded as unfinished. `up` blocks no other command.
    is_rollout = run.mode == Mode.APPLY and proposal.plan.changes and run.request.kind != Kind.UP
    if plans and (is_rollout or run.mode == Mode.DRY_RUN):
        require_initial_checks(run.cluster, run.connections, plans[0])
    return drains


def _with_confirmed_losses(run: Run, proposal: Proposal, operator: Operator) -> Proposal:
    losses = proposal.plan.losses
    if run.mode == Mode.PLAN or not losses or operator.accept_losses(losses):
        return proposal
    return replace(proposal, stages=[replace(one, plan=confirm_losses(one.plan, decline)) for one in proposal.stages])


def _apply(run: Run, proposal: Proposal, recorder: Recorder) -> Plan:
    """Apply the stages. The record is closed before the health check: resuming would not repair what that finds."""
    done: list[Plan] = []
    with proposal.around(), recorder.recording(proposal.plan, proposal.then), _without_refusals(run, proposal):
        for stage in proposal.stages:
            result = stage.apply(stage.plan)
            done.append(result if isinstance(result, Plan) else stage.plan)
    if proposal.health and proposal.plan.changes:
        names = {host.name for host in proposal.health.hosts}
        require_working(proposal.health, {n: one for n, one in run.connections.items() if n in names}, run.emit)
    return joined(done)


@contextmanager
def _without_refusals(run: Run, proposal: Proposal) -> Iterator[None]:
    """Turn a check that fails after the first change into a failure: it can no longer say that nothing was changed."""
    try:
        yield
    except KbootstrapError as error:
        if proposal.plan.changes and run.request.kind.is_recorded:
            error.message = error.message.replace(_UNCHANGED, "")
            if error.exit_code in (InvalidInput.exit_code, PreflightFailed.exit_code, Locked.exit_code):
                error.exit_code = CheckFailed.exit_code
            if error.code == PreflightFailed.code:
                error.code = CheckFailed.code
            if not advised_commands(error.hint):
                error.hint = f"{error.hint or 'fix the cause'}; " + Advice("{} continues the operation", "resume")
        raise
