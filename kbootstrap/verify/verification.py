"""Runs the pytest sessions of `verify` in parallel and merges their outcomes into one report."""

import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from threading import Lock

from kbootstrap.components.cluster import policy_default
from kbootstrap.components.node.network_policies import UNIT_FILE
from kbootstrap.engine.selectors import SELECTORS, apply_limit
from kbootstrap.errors import ArtifactError, InvalidInput, KbootstrapError
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.health.ready import persistent_failures
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.validation.local_checks import check_tests
from kbootstrap.probes.cluster.image import Image, serve_image
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all
from kbootstrap.verify.catalogue import cluster_suites, host_suites, live_suites
from kbootstrap.verify.reports.report import CLUSTER, LIVE, USER, CaseOutcome, OutcomeStatus, Reason, Report, failed
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.runner.workers import CLEANUP_SECONDS, SessionPool, prepare
from kbootstrap.verify.support.api import open_api

__all__ = ["Scope", "prepare", "scope", "verify", "verify_cluster"]

MAX_SESSIONS = 16
"""Each is a process of about 60 MB, most of it shared."""

MAX_LIVE_FAILURES = 50
"""The maximum number of failures to report while the tests are still running."""

MINIMUM_DAYS = 14
"""Certificates with fewer days left fail (short-lived ones: a third of their validity); `up` renews much earlier."""

_LIMITED = "With --limit, the cluster-wide tests and the live checks are skipped."
_NO_POLICIES = "NetworkPolicies are not tested, since nothing is known to enforce them."


@dataclass(frozen=True, slots=True)
class Scope:
    """What to verify: the suites of these hosts, the cluster-wide suites and the live checks."""

    hosts: tuple[Host, ...]
    cluster: bool = True
    live: bool = True
    minimum_days: int = MINIMUM_DAYS
    left_out: tuple[str, ...] = ()
    """Sentences that explain what is not verified."""
    ends_run: bool = False
    """Whether it ends an operation, which needs no source for the live checks' image, and ignores NOT_OF_RUNS."""
    host_suites: bool = True
    """Whether the built-in suites run on `hosts`. The user's tests always do."""


def scope(
    cluster: Cluster, limit: tuple[str, ...], *, hosts: bool = True, live: bool = True, minimum_days: int | None = None
) -> Scope:
    """Convert the options of `verify` to the Scope to test. Raises InvalidInput if they contradict each other."""
    if not hosts and not live:
        raise InvalidInput("--hosts-only and --live-only together leave nothing to verify")
    if limit and not hosts:
        raise InvalidInput("--live-only cannot be combined with --limit: live checks involve all hosts")
    chosen = apply_limit(cluster, limit)
    days = min(MINIMUM_DAYS, cluster.settings.certificates.days // 3) if minimum_days is None else minimum_days
    if tool := layout_of(cluster).tool:
        tested = chosen if hosts and cluster.settings.verify.tests else ()
        if limit and not tested:
            raise InvalidInput(f"--limit selects the hosts' suites, and those do not apply to a cluster of {tool}")
        note = f"The hosts' {'built-in ' if tested else ''}suites are skipped: {tool} manages this cluster."
        if limit:
            return Scope(tested, False, False, days, (note, _LIMITED), host_suites=False)
        notes = (note, *(() if live else ("Live checks are skipped.",)))
        return Scope(tested, hosts, live, days, notes, host_suites=False)
    if limit:
        return Scope(chosen, cluster=False, live=False, minimum_days=days, left_out=(_LIMITED,))
    left_out = () if hosts and live else ("Live checks are skipped." if hosts else "The hosts' suites are skipped.",)
    return Scope(cluster.hosts if hosts else (), hosts, live, days, left_out)


def verify_cluster(cluster: Cluster, scope: Scope, emit: Sink) -> Report:
    """Verify the cluster over SSH, sending progress to `emit`. Unreachable hosts are failures in the report."""
    needs_all_hosts = scope.cluster or scope.live
    progress = _ProgressReporter(emit)
    with connect_reachable(cluster, None if needs_all_hosts else scope.hosts) as (connections, failures):
        # Check health first, because the tests load the cluster and create and delete pods.
        health = _health(cluster, connections, scope) if scope.cluster else ()
        for outcome in health:
            progress(outcome)
        cluster = _as_installed(cluster, connections)
        if scope.live and not (cluster.enforces_policies or layout_of(cluster).tool):
            scope = replace(scope, left_out=(*scope.left_out, _NO_POLICIES))
        report = verify(
            cluster, scope, connections, failures, lambda: serve_image(cluster, connections, emit), progress
        )
    seconds = report.seconds + sum(outcome.seconds for outcome in health[:1])
    return replace(report, outcomes=_sort_outcomes(cluster, (*health, *report.outcomes)), seconds=seconds)


def _as_installed(cluster: Cluster, connections: Mapping[str, Connection]) -> Cluster:
    """Return the cluster without the enforcement of NetworkPolicies if it has not got that default."""
    facts = gather_facts_over(cluster, connections, lambda host: (UNIT_FILE,) if host.is_node else ())
    return policy_default.as_installed(cluster, facts.seen)


def _health(cluster: Cluster, connections: Mapping[str, Connection], scope: Scope) -> tuple[CaseOutcome, ...]:
    """Run the health checks of `status`. Return a failed outcome per problem, with its advice, or one that passed."""
    began = time.monotonic()
    problems = persistent_failures(cluster, connections, ends_run=scope.ends_run)
    findings = [Reason(problem.text, hint=problem.hint) for problem in problems]
    passed = CaseOutcome(
        CLUSTER, "health", "test_health", "`status` finds no failure", OutcomeStatus.PASSED, time.monotonic() - began
    )
    return tuple(replace(passed, verdict=OutcomeStatus.FAILED, finding=finding) for finding in findings) or (passed,)


@dataclass(slots=True)
class _ProgressReporter:
    """Reports the number of completed tests and the first failures; the report has all of them."""

    emit: Sink
    done: int = 0
    failures: int = 0

    def __call__(self, outcome: CaseOutcome) -> None:
        self.done += 1
        self.emit(Progress("tests", self.done, None, "steps"))
        if outcome.verdict is OutcomeStatus.FAILED and self.failures < MAX_LIVE_FAILURES:
            self.failures += 1
            self.emit(Note(f"{outcome.suite}: {outcome.title}", host=outcome.subject, level="warning"))


def verify(
    cluster: Cluster,
    scope: Scope,
    connections: Mapping[str, Connection],
    unreachable: Mapping[str, KbootstrapError],
    image: Callable[[], AbstractContextManager[Image]],
    on_outcome: Callable[[CaseOutcome], None],
) -> Report:
    """Run the test suites in `scope`, pass each outcome to `on_outcome` once it is known, and return the report.

    `image` provides the image of the live checks; it is called only if they run. Raises KeyboardInterrupt when
    interrupted, after cleaning up.
    """
    began = time.monotonic()
    outcomes, lock = [], Lock()

    def collect(outcome: CaseOutcome) -> None:
        if outcome.finding and outcome.suite.startswith(USER):
            # A user's test may read anything, and only this process knows the inventory's secrets.
            outcome = replace(outcome, finding=outcome.finding.masked())
        with lock:
            outcomes.append(outcome)
            on_outcome(outcome)

    for name, error in unreachable.items():
        collect(failed(name, "ssh", "SSH login to the host succeeds", Reason.of(error)))
    user_tests = _usable_tests(cluster, collect) if scope.hosts else []
    pool = SessionPool(cluster.settings.timeouts.scale)
    with ExitStack() as stack:
        api = open_api(cluster, connections, stack) if scope.cluster or scope.live else "it is not in scope"
        base = SessionSpec(
            LIVE, live_suites(cluster), cluster, tuple(connections), scope.minimum_days, datetime.now(UTC), api
        )
        executor = stack.enter_context(ThreadPoolExecutor(MAX_SESSIONS, thread_name_prefix="verify"))
        specs = _session_specs(base, scope, user_tests)
        sessions = [executor.submit(pool.run, spec, connections, collect) for spec in specs]
        if scope.live:
            sessions.append(executor.submit(_run_live_checks, base, pool, connections, image, collect, scope))
        _wait(sessions, pool)
    for name, error in pool.lost.copy().items():  # a command of a killed session may still be under way
        collect(failed(name, "ssh", "the host stays reachable until all tests have ended", Reason.of(error)))
    left_out = scope.left_out
    if any(
        (outcome.subject, outcome.suite, outcome.verdict) == (LIVE, "image", OutcomeStatus.SKIPPED)
        for outcome in outcomes
    ):
        left_out += ("Live checks are skipped: their image is unavailable. `kbootstrap verify` shows why.",)
    return Report(cluster.name, _sort_outcomes(cluster, outcomes), time.monotonic() - began, left_out)


def _usable_tests(cluster: Cluster, on_outcome: Callable[[CaseOutcome], None]) -> list[Path]:
    """Return the entries of `verify.tests` that have test modules, and report each of the others as a failure."""
    usable = []
    for path in dict.fromkeys(cluster.settings.verify.tests):
        if problem := next(check_tests(("verify", "tests"), path), None):
            reason = Reason(problem.message, hint=problem.hint)
            outcome = failed(CLUSTER, USER, "the path in `verify.tests` has tests", reason)
            on_outcome(replace(outcome, test=f"test_path[{path}]"))
        else:
            usable.append(path)
    return usable


def _session_specs(base: SessionSpec, scope: Scope, user_tests: Sequence[Path]) -> Iterator[SessionSpec]:
    cluster = base.cluster
    if scope.cluster:
        yield replace(base, subject=CLUSTER, suites=cluster_suites(cluster))
    for host in (host for host in scope.hosts if host.name in base.hosts):
        own = replace(base, subject=host.name, cluster=cluster.around(host), hosts=(host.name,), api="not in scope")
        if scope.host_suites:
            yield replace(own, suites=host_suites(cluster, host), prefetch=True)
        for path in user_tests:
            yield replace(own, suites=(), user_tests=path, selectors=_selectors(cluster, host))


def _selectors(cluster: Cluster, host: Host) -> dict[str, bool]:
    """Return whether each group, host name and role selects the host. As with --limit, a role's name comes first."""
    return {
        **{name: host.name in members for name, members in cluster.groups.items()},
        **{other.name: other.name == host.name for other in cluster.hosts},
        **{role: selects(cluster, host) for role, selects in SELECTORS.items()},
    }


def _run_live_checks(
    spec: SessionSpec,
    pool: SessionPool,
    connections: Mapping[str, Connection],
    provide_image: Callable[[], AbstractContextManager[Image]],
    on_outcome: Callable[[CaseOutcome], None],
    scope: Scope,
) -> None:
    try:
        with provide_image() as image:
            problems = _deliver_image(image, {node.name: connections.get(node.name) for node in spec.cluster.nodes})
    except KbootstrapError as error:
        outcome = failed(LIVE, "image", "the image of the live checks is available", Reason.of(error))
        is_failure = not (scope.ends_run and isinstance(error, ArtifactError))
        on_outcome(outcome if is_failure else replace(outcome, verdict=OutcomeStatus.SKIPPED))
        return
    spec = replace(spec, image=image.reference, image_problems=problems, ends_run=scope.ends_run)
    pool.run(spec, connections, on_outcome)


def _deliver_image(image: Image, nodes: Mapping[str, Connection | None]) -> dict[str, str]:
    """Import the test pods' image on all nodes and return the errors by node."""
    problems = on_all(nodes, lambda _name, connection: _delivery_error(image, connection), MAX_SESSIONS)
    return {name: problem for name, problem in problems.items() if problem}


def _delivery_error(image: Image, connection: Connection | None) -> str | None:
    if connection is None:
        return "the host cannot be reached"
    try:
        image.import_on(connection)
    except KbootstrapError as error:
        return "\n".join(part for part in (error.message, error.output) if part)
    return None


def _wait(sessions: Sequence[Future[None]], pool: SessionPool) -> None:
    """Wait for all pytest sessions. On the first interrupt they clean up; on the second they are killed."""
    try:
        for session in sessions:
            session.result()
    except BaseException:
        pool.interrupt()
        try:
            wait(sessions, timeout=CLEANUP_SECONDS * pool.scale)
        finally:
            pool.interrupt(signal.SIGKILL)
        raise


def _sort_outcomes(cluster: Cluster, outcomes: Sequence[CaseOutcome]) -> tuple[CaseOutcome, ...]:
    """Sort outcomes by subject: the hosts in inventory order, then the cluster, then the live checks."""
    places = {name: place for place, name in enumerate([*(host.name for host in cluster.hosts), CLUSTER, LIVE])}
    # The user's suites run at the same time as the built-in ones. They are listed after those, by name.
    by_suite = sorted(outcomes, key=lambda outcome: outcome.suite if outcome.suite.startswith(USER) else "")
    return tuple(sorted(by_suite, key=lambda outcome: places[outcome.subject]))
