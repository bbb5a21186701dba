"""The health check at the end of each operation and in `verify`, which waits for the cluster to stabilize."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any

from kbootstrap.components.cluster.cordons import uncordon
from kbootstrap.errors import Advice, KbootstrapError, Locked, Problem, Unhealthy
from kbootstrap.events import Note, PhaseFinished, PhaseStarted, Sink, reported_phase
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS
from kbootstrap.facts.installed.renewal import RecordedCredentials
from kbootstrap.health.rules.backups import diagnose_backups
from kbootstrap.health.rules.diagnosis import NOT_OF_RUNS, diagnose, failed_requests, failures
from kbootstrap.health.status.new_service import new_service_check
from kbootstrap.health.status.runtime import without_drift
from kbootstrap.health.status.status import Status, all_facts, build_full_status, complete_facts
from kbootstrap.hosts import backup_program
from kbootstrap.hosts.gather import SSH_HINT, ReadFailure, gather_facts_over
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.settings import Settings
from kbootstrap.planning.planner import PlanContext
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll_until_empty

PHASE = "health"

SETTLE_SECONDS = 150
"""Unscaled time for leases, endpoints and restarted pods to recover after changes. The slowest case is an API server
after a long etcd outage: gRPC's reconnect backoff reaches 120 s, plus 20 % jitter."""
RETRY_SECONDS = 10
"""How long to retry, so that a single timeout on a busy host does not fail the check."""
WORKING_SECONDS = 180
"""Unscaled time for the API's clients to reconnect after an outage: client-go backs off twice, for up to 60 s each."""
PAUSE_SECONDS = 1

_WARNINGS = frozenset(
    {"operation-unfinished", "versions-mixed", "node-outdated", "issuer-unusable", "node-fenced-back"}
    | {"nodes-closed", "boot-mount-missing", "backup-target-unmounted", "tenants-not-isolated", *NOT_OF_RUNS}
)
"""The problems that `up` reports without failing, since it cannot repair them."""
_IGNORED = frozenset(
    {"host-drained", "resources-swap", "system-sysctl", "volume-backup-failed", "volume-backup-overdue"}
)
"""The run has warned of the first three at its start, and a tenant's backup hook must not fail `up`."""

_LAST_UP = RecordedCredentials()
_NOT_CONNECTED = ReadFailure("there is no connection to it", SSH_HINT)


@contextmanager
def require_healthy_after(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    plan_ctx: PlanContext,
    emit: Sink,
    settled: Mapping[str, Facts] | None = None,
    on_new_cluster: Callable[[Status], None] = lambda _status: None,
) -> Iterator[None]:
    """Wrap a run, and raise Unhealthy if `status` then reports a problem with the run's hosts or the cluster.

    Takes an etcd backup if none exists or the last one failed, because `status` would keep reporting that. A plan that
    has skipped a part of the inventory fails too: with InvalidInput if it has no changes. If no `up` has
    finished on the hosts before, `on_new_cluster` gets the final status. `settled` has facts that a plan without
    changes lets stay true, by host.
    """
    if plan_ctx.plan.changes:
        is_new = not _has_finished_up(cluster, connections)
        yield
        status = _require_healthy(cluster, connections, plan_ctx, emit)
        if is_new:
            on_new_cluster(status)
        if skipped := plan_ctx.skipped:
            problems = skipped.problems or [Problem(skipped.message, hint=skipped.hint)]
            hint = Advice("correct that, then {} applies the rest", "up")
            message = "the hosts are up to date, but a part of the inventory was not applied"
            raise Unhealthy(message, problems, hint=hint, code="partly-applied")
        return
    known = dict(settled or {})
    known |= {
        name: without_drift(cluster, facts.merged(known.get(name, Facts()))) for name, facts in plan_ctx.seen.items()
    }
    with ThreadPoolExecutor(
        1
    ) as pool:  # nothing changes, so the rest of the status can be read during the run's own checks
        first = pool.submit(_read_status, cluster, connections, known)
        yield
    _require_healthy(cluster, connections, plan_ctx, emit, first.result())
    if plan_ctx.skipped:
        raise plan_ctx.skipped


def unplanned_status_facts(cluster: Cluster, host: Host, plan_ctx: PlanContext) -> list[Fact[Any]]:
    """Return the facts of the health check that do not follow from a plan without changes."""
    known = without_drift(cluster, plan_ctx.seen[host.name]) if host.name in plan_ctx.seen else Facts()
    return [fact for fact in all_facts(cluster, host) if fact not in known]


def _has_finished_up(cluster: Cluster, connections: Mapping[str, Connection]) -> bool:
    holders = {name: connection for name, connection in connections.items() if cluster.host(name).is_control_plane}
    host_facts = gather_facts_over(cluster, holders, lambda _host: (_LAST_UP,)).seen
    return any(facts.get(_LAST_UP, None) is not None for facts in host_facts.values())


def _require_healthy(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    plan_ctx: PlanContext,
    emit: Sink,
    first: Status | None = None,
) -> Status:
    """Return the status, or raise Unhealthy if problems persist. `first` was read during a run that changed nothing."""
    is_limited = len(plan_ctx.contexts) < len(cluster.hosts)

    def remaining(status: Status, find: Callable[[Status, Settings], list[Problem]] = diagnose) -> list[Problem]:
        problems = (problem for problem in find(status, cluster.settings) if problem.code not in _WARNINGS | _IGNORED)
        return [problem for problem in problems if not is_limited or problem.where in plan_ctx.contexts]

    def except_backups(status: Status) -> list[Problem]:
        backup_problems = set(diagnose_backups(status, cluster.settings))
        return [problem for problem in remaining(status) if problem not in backup_problems]

    began, host = time.monotonic(), next(iter(plan_ctx.contexts))
    emit(PhaseStarted(PHASE, host))
    if first and first.runs.unfinished:  # the run may have taken them over since
        first = _read_status(cluster, connections, {})
    # Wait long only for failures: waiting does not fix a drifted file or an expiring certificate.
    status = first or _poll_status(cluster, connections, partial(remaining, find=failures), SETTLE_SECONDS)
    cordoned = [problem.where for problem in remaining(status) if problem.code == "node-cordoned"]
    if cordoned and status.units.ready_apiservers and not first:
        _uncordon(connections[status.units.ready_apiservers[0]], cordoned, emit)
    status = _poll_status(cluster, connections, except_backups, RETRY_SECONDS, status)
    if not is_limited and not except_backups(status) and (due := _backups_due(cluster, status)):
        is_running = [_back_up(connections[name], emit) for name in due]
        wait = (remaining, SETTLE_SECONDS) if any(is_running) else (except_backups, RETRY_SECONDS)
        status = _poll_status(cluster, connections, *wait)
    if cluster.settings.backup.continuous and not remaining(status) and _await_first_changes(cluster, connections):
        status = _poll_status(cluster, connections, except_backups, RETRY_SECONDS)
    for finding in diagnose(status, cluster.settings):
        if finding.code in _WARNINGS:
            emit(Note(f"{finding.text} ({finding.hint})", level="warning"))
    unresolved = remaining(status)
    message = "the inventory is applied, but the cluster is not healthy"
    emit(PhaseFinished(PHASE, host, time.monotonic() - began, 0, message if unresolved else None))
    if unresolved:
        raise Unhealthy(message, unresolved)
    return status


def _uncordon(api: Connection, nodes: Sequence[str], emit: Sink) -> None:
    """Remove an earlier run's cordons. The plan lacks that if it was made while the API was down."""
    for node in nodes:
        if api.run(uncordon(node)).ok:  # otherwise the next status reports it
            emit(Note("uncordoned: an earlier run had left it cordoned", node))


def _await_first_changes(cluster: Cluster, connections: Mapping[str, Connection]) -> bool:
    """Wait until new recorders have saved a change at each location, or lag. Return whether any had yet to."""
    fact, members = (
        backup_program.CHANGES,
        {name: connection for name, connection in connections.items() if cluster.host(name).is_etcd},
    )

    def starting() -> list[str]:
        host_facts = gather_facts_over(cluster, members, lambda _host: (fact,)).seen
        return [name for name, facts in host_facts.items() if facts[fact].is_starting]

    if hosts := starting():
        poll_until_empty(starting, 2 * MAX_LAG_SECONDS, 2 * PAUSE_SECONDS)
    return bool(hosts)


def persistent_failures(
    cluster: Cluster, connections: Mapping[str, Connection], *, ends_run: bool = False
) -> list[Problem]:
    """Return the cluster's failures that remain after several seconds of polling, except for unreachable hosts."""

    def broken(status: Status) -> list[Problem]:
        problems = (one for one in failures(status, cluster.settings) if not (ends_run and one.code in NOT_OF_RUNS))
        return [problem for problem in problems if problem.where not in status.hosts.unreachable]

    return broken(_poll_status(cluster, connections, broken, RETRY_SECONDS))


def require_working(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> None:
    """Wait until the API and DNS work from the connected hosts, whatever else is wrong. Raises Unhealthy."""
    with reported_phase(emit, PHASE):
        find = partial(failed_requests, settings=cluster.settings)
        status = _poll_status(cluster, connections, find, WORKING_SECONDS)
        problems, ready = (
            find(status),
            [host for host in cluster.control_planes if host.name in status.endpoint.responded],
        )
        if ready and not problems and not status.layout.tool:
            seconds = cluster.settings.timeouts.scaled(WORKING_SECONDS)
            with new_service_check(cluster, connections[ready[0].name]) as check:
                problems = poll_until_empty(check, seconds, 3 * PAUSE_SECONDS)
        if problems:
            hint = Advice("{} shows the causes", "status")
            raise Unhealthy("the operation is finished, but the API or DNS does not work", problems, hint=hint)


def _poll_status(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    find: Callable[[Status], list[Problem]],
    seconds: int,
    first: Status | None = None,
) -> Status:
    """Poll the cluster's status until `find` reports no problem or `seconds` have passed. Return the last status."""
    deadline = time.monotonic() + cluster.settings.timeouts.scaled(seconds)
    status = first or _read_status(cluster, connections, {})
    while find(status) and time.monotonic() < deadline:
        time.sleep(PAUSE_SECONDS)
        status = _read_status(cluster, connections, {})
    return status


def _read_status(cluster: Cluster, connections: Mapping[str, Connection], known: Mapping[str, Facts]) -> Status:
    """Read the status, reusing the facts in `known`. Omits the lock and the last run, which are the caller's own."""
    responses = gather_facts_over(cluster, connections, partial(all_facts, cluster), known=known)
    responses = complete_facts(cluster, connections, responses)
    host_facts = responses.seen
    unread = {host.name: responses.unread.get(host.name, _NOT_CONNECTED) for host in cluster.hosts}
    unread = {name: why for name, why in unread.items() if name not in host_facts}
    return build_full_status(cluster, host_facts, unread, datetime.now(UTC)).without_lock()


def _backups_due(cluster: Cluster, status: Status) -> list[str]:
    """The etcd hosts to back up: those whose last backup failed or is damaged, else the first if none is current."""
    backups = status.backups
    if backups is None:
        return []
    is_missing = backups.overdue or (cluster.settings.backup.schedule is not None and backups.recovery_point is None)
    failed = {host for host, last in backups.runs.items() if not last.ok}
    failed |= {kept.host for kept, _ in backups.unreplaced_damage}
    return [host.name for host in cluster.etcd_members if host.name in failed] or (
        [cluster.etcd_members[0].name] if is_missing else []
    )


def _back_up(connection: Connection, emit: Sink) -> bool:
    """Take a backup on a host. Return True if another backup is already running there."""
    try:
        emit(Note(f"created backup {backup_program.take_backup(connection, emit)}", connection.name))
    except Locked:
        return True
    except KbootstrapError as error:  # the host has recorded the cause, and the next status reports it
        emit(Note(error.message, connection.name, "warning"))
    return False
