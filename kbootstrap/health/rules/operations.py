"""Report unfinished operations, and keep all advice within what they admit."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from kbootstrap.components.etcd.unknown_hosts import recover_command
from kbootstrap.errors import Advice, Problem, advised_commands
from kbootstrap.health.rules.causes import is_expiry
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings
from kbootstrap.records.admission import DEPARTURES, NEED_MEMBERS, RESTORES, ROLLOUTS, are_admitted, way_on
from kbootstrap.records.history import CUT_SHORT
from kbootstrap.records.request import Kind, request_of

_LOST_DATA = frozenset({"unit-crashing", "etcd-corrupt"})


def with_operations(status: Status, problems: Sequence[Problem]) -> list[Problem]:
    """Return the unfinished operations, newest first, and then the problems, with advice that is admitted now."""
    if not status.runs.unfinished:
        return [*problems]
    problems = [
        problem
        for problem in problems
        if problem.where not in status.runs.leaving or problem.where in status.hosts.unreachable
    ]
    first = next(_prerequisites(status, problems), None)
    if first is None:
        advice: str = way_on(status.runs.unfinished)
    elif any(command[0] in ("resume", "reset") for command in advised_commands(first)):  # that ends the operation
        advice = first + "; once all are back, `kbootstrap resume`"
    else:
        advice = first + "; then " + way_on(status.runs.unfinished)
    stopped = () if status.runs.lock else reversed(status.runs.unfinished)
    return [
        *(Problem.of("runs", "operation-unfinished", operation.description, advice) for operation in stopped),
        *(problem if _is_admitted(status, problem) else _postponed(problem) for problem in problems),
    ]


def _prerequisites(status: Status, problems: Sequence[Problem]) -> Iterator[str]:
    """Yield the repairs without which the newest operation cannot be resumed, most urgent first."""
    newest = status.runs.unfinished[-1]
    for problem in (*status.hosts.mismatches.values(), *status.runs.inventory_problems):
        if problem.fatal and problem.where not in newest.hosts and _is_admitted(status, problem):
            yield f"first see to {problem.where}: " + (problem.hint or "")
    for problem in problems:
        if is_expiry(status, problem) and problem.commands and _is_admitted(status, problem):
            yield Advice("first replace the expired certificates: {}", problem.commands[0])
    yield from _for_lost_hosts(status, [failure for failure in problems if failure.code == "host-unreachable"])
    for problem in problems:
        request = request_of(problem.commands[0]) if problem.commands and _is_admitted(status, problem) else None
        kind = request and request.kind
        has_lost_data = problem.code in _LOST_DATA and kind in DEPARTURES | RESTORES
        is_stopped = problem.code in ("unit-stopped", "node-missing") and newest.kind in ROLLOUTS
        if kind and (is_stopped or has_lost_data) and newest.kind not in (*RESTORES, Kind.RESET):
            yield Advice(f"first repair {problem.where}: {{}}", problem.commands[0])
    for problem in problems:
        if problem.code == "host-drained" and _is_admitted(status, problem):
            yield from _for_drained_host(status, problem)


def _for_drained_host(status: Status, drained: Problem) -> Iterator[str]:
    newest, host = status.runs.unfinished[-1], drained.where
    is_subject = newest.kind in (Kind.NODE_DRAIN, Kind.NODE_RESUME) and host in newest.hosts
    if host in status.hosts.unreachable and (is_subject or _needs_in_service(status, host)):
        yield Advice(f"first bring back {host}; if lost permanently: {{}}", drained.commands[-1])
    elif _needs_in_service(status, host):
        yield Advice(f"first end the maintenance of {host}: {{}}", drained.commands[0])


def _needs_in_service(status: Status, host: str) -> bool:
    """Whether the newest operation cannot skip a drained host."""
    newest = status.runs.unfinished[-1]
    if newest.kind.command in ("node", "reset"):
        return False
    stops_members = newest.kind in NEED_MEMBERS and not status.etcd.members.keys().isdisjoint(
        newest.hosts or status.hosts.names
    )
    return newest.kind == Kind.ROTATE or host in newest.hosts or (stops_members and host in status.etcd.members)


def _for_lost_hosts(status: Status, unreachable: Sequence[Problem]) -> Iterator[str]:
    newest, names = status.runs.unfinished[-1], [problem.where for problem in unreachable]
    does_without = newest.kind in (*RESTORES, Kind.NODE_FENCE) or "--gone" in newest.arguments
    if not names or (does_without and {*names} <= {*newest.arguments}):
        return
    text = f"first bring back {', '.join(names)}; if lost permanently: "
    if newest.kind == Kind.RECOVER:
        yield text + recover_command(names)
    elif newest.kind in RESTORES and status.etcd.members.keys() - {*names}:
        yield text + Advice("{}", ("resume", *(word for name in names for word in ("--without", name))))
    elif newest.kind == Kind.RESET:
        yield text + Advice("{}", (*newest.arguments, *(word for name in names for word in ("--limit", f"!{name}"))))
    elif newest.kind == Kind.NODE_REMOVE and {*names} <= {*newest.hosts}:
        yield text + Advice("{}", ("node", "remove", *newest.hosts, "--gone"))
    elif unreachable[0].commands and _is_admitted(status, unreachable[0]):
        yield text + Advice("{}", unreachable[0].commands[0])
    else:
        yield text + "provide a freshly installed machine"


def _is_admitted(status: Status, problem: Problem) -> bool:
    return are_admitted(status.runs.unfinished, problem.commands)


def _postponed(problem: Problem) -> Problem:
    return replace(problem, hint="end the unfinished operation first")


def interrupted_drill(status: Status, _: Settings) -> Iterator[Problem]:
    """Report a drill that has not ended. It is not an unfinished operation, because the hosts revert its fault."""
    if (run := status.runs.last) and run.drill and run.outcome == CUT_SHORT and status.runs.lock is None:
        what = f"the last run (`{run.command}` by {run.who}, {run.at}) was interrupted"
        yield Problem.of("runs", "drill-interrupted", what, "the next drill cleans up after it")
