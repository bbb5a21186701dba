"""Explain a rollout that has stopped: what has changed where, and what to do next."""

from collections.abc import Collection, Iterable, Sequence

from kbootstrap.errors import Advice, HostsFailed, KbootstrapError, Unreachable, advised_commands
from kbootstrap.guards.catalogue import SMOKE_TEST, UNDO
from kbootstrap.records.request import Kind, Request
from kbootstrap.rollouts import restarts
from kbootstrap.rollouts.harm import NodeHarmed
from kbootstrap.rollouts.rollout import Rollout
from kbootstrap.rollouts.terms import SmokeTestFailed

NO_SMOKE_TEST = "--no-smoke-test"


def _failures(error: KbootstrapError) -> Sequence[KbootstrapError]:
    return error.failures if isinstance(error, HostsFailed) else (error,)


def is_rejected(error: KbootstrapError, rollout: Rollout) -> bool:
    """Whether a change has failed its test, rather than something before it or beside it, such as a connection."""
    failures = [failure for failure in _failures(error) if not isinstance(failure, Unreachable)]
    tested = (trial for trial in rollout.failed if not {SMOKE_TEST, UNDO}.isdisjoint(trial.phase.guards))
    has_begun = any(trial.has_change or trial.is_put_back for trial in tested)
    has_crashed = any(failure.code == restarts.CODE for failure in failures)
    return bool(failures) and (has_begun or has_crashed or rollout.is_rejected or bool(rollout.harmed))


def explain(error: KbootstrapError, rollout: Rollout, request: Request, changed: Collection[str]) -> None:
    """Add the details of a rejected change to its error, and the next step. `changed` are the hosts that have it."""
    trials = rollout.failed
    files = (str(path) for trial in trials for change in trial.task.changes for path in change.paths)
    for trial in trials:
        if trial.is_put_back and trial.task.host in changed:
            trial.outcome.append("it keeps the changes of earlier phases")
    details: dict[str, Iterable[str]] = {
        "changed_keys": rollout.terms.keys,
        "changed_files": () if rollout.terms.keys or request.kind is Kind.UPGRADE else dict.fromkeys(files),
        "changed_hosts": changed,
        "put_back": (trial.task.host for trial in trials if trial.is_put_back),
        "outcome": (f"{trial.task.host}: {'; '.join(trial.outcome)}" for trial in trials if trial.outcome),
        "pods_to_recreate": (pod for trial in trials for pod in trial.stale_pods),
    }
    error.details = {**{name: tuple(values) for name, values in details.items()}, **error.details}
    is_smoke_test = any(failure.code in (SmokeTestFailed.code, NodeHarmed.code) for failure in _failures(error))
    if request.kind in (Kind.UP, Kind.PLAYBOOK):
        for failure in _failures(error):
            failure.hint = None if advised_commands(failure.hint) or "resume" in (failure.hint or "") else failure.hint
        error.hint = (f"{error.hint}; " if error.hint else "") + _after_up(request, rollout, is_smoke_test)
    elif is_smoke_test:
        error.hint = _after_other(request)


def _after_up(request: Request, rollout: Rollout, is_smoke_test: bool) -> Advice:
    command, unchecked = request.arguments, (*request.arguments, NO_SMOKE_TEST)
    if request.kind is Kind.PLAYBOOK:
        return Advice("correct the playbook or its files, then run {}", command)
    is_other_cause = any(trial.still_fails for trial in rollout.failed)
    is_inventory = not is_other_cause and (rollout.terms.keys or any(trial.is_put_back for trial in rollout.failed))
    advice = Advice(f"{'correct the inventory' if is_inventory else 'fix the cause'}, then run {{}}", command)
    if is_other_cause:
        return advice + Advice("; to keep the change even if it fails: {}", unchecked)
    return advice + Advice("; if the loss is intended: {}", unchecked) if is_smoke_test else advice


def _after_other(request: Request) -> Advice:
    advice = Advice("repair the host, then {} tests it again", "resume")
    advice += Advice("; {} goes back", "resume --rollback") if request.rollback else ""
    return advice + Advice("; if the loss is acceptable: {}", ("resume", "--", NO_SMOKE_TEST))
