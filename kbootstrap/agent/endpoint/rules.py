"""Pure decisions: when an apiserver is excluded, when it returns, and when its connections are closed.

Times are in seconds.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from kbootstrap.agent.endpoint.health import LAST_RESORT, READY, RECOVERING, Health
from kbootstrap.agent.results import CheckOutcome, Result

CHECK_TIMEOUT = 1.0
"""With seven runnable processes per core, the slowest of 900 checks took 0.4 s; with twenty, 0.7 s was too short."""
FINAL_CHECK_TIMEOUT = 4.0
"""Enough for the two etcd checks of /readyz to fail, after 1.5 s each."""
FAILURES = 2
"""Checks without a response that exclude an apiserver. One error status is enough."""
RESET_AFTER = 2
"""Consecutive successes that reset the failure count. One is too few: etcd on a full disk restarts every two seconds,
and its apiserver is briefly ready."""
SUCCESSES = 3
MAX_SUCCESSES = 48
"""An apiserver returns after SUCCESSES in a row, doubled up to this limit each time it flaps. Every reload leaves old
workers of nginx running while they have connections; this limits them to a dozen per apiserver. The doubling does not
apply once all ready apiservers have failed for FAILURES rounds."""
FLAP_WINDOW = 60.0
UNREADY_LIMIT = 5.0
"""How long an unready apiserver keeps its connections. A killed etcd member is back sooner. Kubelets keep a connection
as long as TCP works: with one member on a full disk, three of five nodes were NotReady."""
FAILING_INTERVAL = 0.3
RECOVERY_INTERVAL = 1.0
URGENT_ROUNDS = 10
"""Rounds at FAILING_INTERVAL while no apiserver is healthy: enough for an etcd election. Then the checks back off."""


class History(NamedTuple):
    """What the watcher remembers of an apiserver."""

    failures: int = 0
    successes: int = 0
    needed: int = SUCCESSES
    ready_at: float = float("-inf")
    unready_at: float | None = None
    """When it became unready, or last began a final check."""
    unreached: int = 0
    is_closed: bool = False
    """Whether its connections were closed, and it has not passed a check since."""


class State(NamedTuple):
    """The history of each apiserver, and the number of consecutive rounds without a healthy one."""

    histories: Mapping[str, History]
    bad_rounds: int = 0


class Round(NamedTuple):
    """The observations of one round, by address. `final` has the final checks that have ended."""

    results: Mapping[str, Result]
    final: Mapping[str, Result]
    health: Mapping[str, Health]
    in_maintenance: Collection[str]


class Actions(NamedTuple):
    """What to do after a round."""

    changes: dict[str, Health]
    close: dict[str, str]
    """Why to close the connections of an apiserver."""
    final_checks: list[str]
    """The apiservers to ask whether they are unready for another reason than their shutdown."""
    interval: float
    """From the start of this round to that of the next."""


def decide(state: State, seen: Round, now: float, interval: float, scale: float) -> tuple[State, Actions]:
    """Classify the apiservers after a round of checks."""
    ready = [seen.results[address].outcome for address, health in seen.health.items() if health.is_ready]
    has_healthy = CheckOutcome.OK in ready
    evidence = _evidence([result.outcome for result in seen.results.values()], has_healthy)
    is_needed = not has_healthy and state.bad_rounds + 1 >= FAILURES
    histories, changes, close, final_checks = {}, {}, {}, []
    for address, result in seen.results.items():
        history, health = state.histories[address], seen.health[address]
        if result.outcome is CheckOutcome.UNKNOWN:
            history, health = History(), Health(True, f"not checked: {result.reason}")
        elif result.outcome is CheckOutcome.OK:
            history, health = _after_success(history, health, now, is_needed=is_needed)
        else:
            history, health = _after_failure(history, health, result, result.outcome in evidence, now)
        if health != seen.health[address]:
            changes[address] = health
        # TCP gives up on a dead host only after 15 minutes, and idle watches never notice.
        if state.histories[address].unreached < history.unreached == FAILURES:
            close[address] = "is gone"
        elif _may_close(history, result) and has_healthy and address not in seen.in_maintenance:
            if address in seen.final and seen.final[address].outcome is CheckOutcome.ERROR:
                close[address] = "does not recover"
            elif history.unready_at is not None and now - history.unready_at > UNREADY_LIMIT * scale:
                history = history._replace(unready_at=now)
                final_checks.append(address)
        histories[address] = history._replace(is_closed=True) if address in close else history
    state = State(histories, 0 if has_healthy else state.bad_rounds + 1)
    pause = _next_interval(state, seen.results, {**seen.health, **changes}, interval, scale)
    return state, Actions(changes, close, final_checks, pause)


def _evidence(outcomes: list[CheckOutcome], has_healthy: bool) -> list[CheckOutcome]:
    """The outcomes that count against an apiserver in this round. A fault that all share excludes none.

    Without a healthy apiserver, etcd may have no leader. If no host responds, this one is disconnected.
    """
    evidence = [CheckOutcome.REFUSED, CheckOutcome.UNTRUSTED, *([CheckOutcome.ERROR] if has_healthy else [])]
    if CheckOutcome.LATE in outcomes or outcomes.count(CheckOutcome.UNREACHED) == len(outcomes):
        return evidence
    return [*evidence, CheckOutcome.UNREACHED, *([CheckOutcome.SLOW] if has_healthy else [])]


def _after_success(history: History, health: Health, now: float, *, is_needed: bool) -> tuple[History, Health]:
    successes = history.successes + 1
    if health.is_ready:
        failures = history.failures if successes < RESET_AFTER else 0
        return History(failures, successes if failures else 0, history.needed, history.ready_at), READY
    if successes >= (SUCCESSES if is_needed else history.needed):
        return History(needed=history.needed, ready_at=now), READY
    return history._replace(successes=successes, unreached=0, is_closed=False), Health(False, RECOVERING)


def _after_failure(
    history: History, health: Health, result: Result, counts: bool, now: float
) -> tuple[History, Health]:
    if result.outcome is CheckOutcome.LATE:
        return history, health
    unreached = history.unreached + counts if result.outcome is CheckOutcome.UNREACHED else 0
    history, unready = history._replace(successes=0, unreached=unreached), Health(False, result.reason)
    if not health.is_ready:
        since = now if history.unready_at is None else history.unready_at
        return history._replace(unready_at=since), unready if health.reason == RECOVERING else health
    is_error = result.outcome is CheckOutcome.ERROR
    failures = history.failures + counts * (FAILURES if is_error else 1)
    if failures < FAILURES:
        health = Health(True, result.reason + LAST_RESORT) if is_error else health
        return history._replace(failures=failures, unready_at=None), health
    needed = SUCCESSES if now - history.ready_at > FLAP_WINDOW else min(2 * history.needed, MAX_SUCCESSES)
    return history._replace(failures=0, needed=needed, unready_at=now), unready


def _may_close(history: History, result: Result) -> bool:
    """Whether an apiserver is unready, but runs and still has its connections."""
    return (
        history.unready_at is not None
        and not history.is_closed
        and result.outcome in (CheckOutcome.ERROR, CheckOutcome.SLOW)
    )


def _next_interval(
    state: State, results: Mapping[str, Result], health: Mapping[str, Health], interval: float, scale: float
) -> float:
    """Check sooner while a verdict is about to change, and later while that would only add to an overload."""
    outcomes = [result.outcome for result in results.values()]
    is_lasting = state.bad_rounds > URGENT_ROUNDS
    if CheckOutcome.LATE in outcomes or (is_lasting and CheckOutcome.SLOW in outcomes):
        return interval + 2 * CHECK_TIMEOUT * scale
    if not is_lasting and (state.bad_rounds or any(history.failures for history in state.histories.values())):
        return min(interval, FAILING_INTERVAL * scale)
    is_recovering = any(verdict.reason == RECOVERING for verdict in health.values())
    return min(interval, RECOVERY_INTERVAL) if is_recovering else interval
