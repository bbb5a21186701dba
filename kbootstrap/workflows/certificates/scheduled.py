"""`certs renew --scheduled`: renew certificates while nobody watches, and record whether that worked.

It works from what the last `up` recorded on each host and from the certificates themselves. So it needs no artifacts,
and neither applies an edit of the inventory nor reverts a change on a host.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from tenacity import Retrying, retry_if_exception_type, stop_after_delay, wait_fixed

from kbootstrap.checks.catalogue import CheckContext
from kbootstrap.checks.check import Check
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.daemons import issuer
from kbootstrap.engine.journal import parse_entries
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import HostSteps, Plan, Task, make_plan, needed_facts
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.errors import KbootstrapError, Locked, PreflightFailed, Problem, Unhealthy, Unreachable
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.maintenance import MAINTENANCE, newest_record
from kbootstrap.facts.installed.pki import gather_pki, pki_facts
from kbootstrap.facts.installed.renewal import LAST_RENEWAL, LONGEST_INTERVAL, RecordedCredentials, Renewal
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LastLines
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.pki.rotation_record import PAIRS
from kbootstrap.steps.renewal import ReloadedCredentials, RenewedCertificate, RestartForCredentials
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.certificates.check import validate_certificates
from kbootstrap.workflows.converge.apply import Run, applicable_checks, journaled_run
from kbootstrap.workflows.converge.dry_run import Preview, start_run
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.catalogue import GUARDS
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.hosts.access import connect_reachable, require_all
from kbootstrap.workflows.hosts.gather import GatheredFacts, gather_facts, gather_facts_over, query_hosts
from kbootstrap.workflows.hosts.leaders import leaders_last
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.planning.rollouts import batch_groups, with_batch_settings

COMMAND = "certs renew --scheduled"
LOCK_WAIT = timedelta(hours=1)
LOCK_PAUSE_SECONDS = 15

_SKIPPED_GATES = ("etcd-in-sync", "node-ready")
"""The first fails while a member is away, and etcd is not restarted. The second expects the inventory's version."""
_NODE_GROUPS = frozenset({"system:nodes"})
_RECORD, _FILES, _LAST_RUN = RecordedCredentials(), CertificateFiles(), LastLines(HOST_JOURNAL, 1)


def renew_scheduled(cluster: Cluster, emit: Sink, *, dry_run: bool = False) -> Plan | Preview:
    """Renew the certificates that are nearly due on all reachable hosts, and record the result for `status`.

    Afterwards, raises Unreachable if a host is away, and Unhealthy if a certificate expires that it could not renew.
    """
    if dry_run:
        return Preview(_renew(cluster, emit, dry_run=True))
    try:
        plan = _renew(cluster, emit, dry_run=False)
        _require_renewed(cluster)
    except KbootstrapError as error:
        reasons = [problem.message for problem in getattr(error, "problems", ())]
        record_renewal(cluster, ": ".join((str(error), *reasons[:1])))
        raise
    record_renewal(cluster)
    return plan


def record_renewal(cluster: Cluster, error: str = "", who: str | None = None) -> None:
    """Record on all reachable hosts that the schedule exists, and the error of its last run."""
    script = Renewal(datetime.now(UTC), who or new_owner(COMMAND).who, error).script
    query_hosts(cluster, lambda host: host.run_script(script))


def forget_renewal(cluster: Cluster) -> list[str]:
    """Remove the record of the schedule from the hosts. Return those that could not be reached."""
    outcomes = query_hosts(cluster, lambda host: host.run(f"rm -f {LAST_RENEWAL}").require())
    return [name for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)]


def require_records(cluster: Cluster) -> None:
    """Raise PreflightFailed if a reachable host lacks the record that scheduled renewal works from."""
    if problems := [*_missing_records(gather_facts(cluster, lambda _host: (_RECORD, _FILES)))]:
        raise PreflightFailed("certificates cannot be renewed on a schedule yet", problems)


def _missing_records(found: GatheredFacts) -> Iterator[Problem]:
    for name, facts in found.seen.items():
        if facts[_FILES] and facts[_RECORD] is None:
            yield Problem(f"{name} has no record of its certificates", hint="`kbootstrap up` writes it")


def _require_renewed(cluster: Cluster) -> None:
    found = gather_facts(cluster, lambda _host: (_RECORD, _FILES, MAINTENANCE))
    files = {name: facts[_FILES] for name, facts in found.seen.items()}
    problems = [
        Problem(f"{one.host}: {one.path}: {'; '.join(one.faults)}", hint=one.advice)
        for one in validate_certificates(cluster, files, datetime.now(UTC))
        if one.faults and one.days_left is not None  # a missing file may belong to an edit of the inventory
    ]
    if problems := [*problems, *_missing_records(found)]:
        raise Unhealthy("some certificates need attention", problems)
    if away := {name: failure for name, failure in found.unread.items() if name not in _drained(found.seen)}:
        raise Unreachable(
            f"the certificates of {', '.join(away)} could not be checked; those of the other hosts are valid",
            output="\n".join(f"{name}: {failure.reason}" for name, failure in away.items()),
            hint="the next run renews them once the host is back, even if they have expired",
        )


def _renew(cluster: Cluster, emit: Sink, *, dry_run: bool) -> Plan:
    with connect_reachable(cluster) as (connections, failures), ExitStack() as stack:
        if not any(host.name in connections for host in cluster.control_planes):
            require_all(failures)
        for attempt in Retrying(
            retry=retry_if_exception_type(Locked),
            stop=stop_after_delay(0 if dry_run else LOCK_WAIT),
            wait=wait_fixed(LOCK_PAUSE_SECONDS),
            before_sleep=lambda state: emit(Note(f"waiting: {state.outcome and state.outcome.exception()}")),
            reraise=True,
        ):
            with attempt:
                run = stack.enter_context(start_run(cluster, connections, new_owner(COMMAND), emit, dry_run=dry_run))
        seen = gather_facts_over(cluster, connections, _first_facts).seen
        drained = _drained(seen)
        for name in drained:
            run.emit(Note("is in maintenance and is skipped", name, "warning"))
        reachable = {name: connections[name] for name in seen if name not in drained}
        plan = _plan(cluster, reachable, seen)
        last = (entry for facts in seen.values() for entry in parse_entries(facts[_LAST_RUN]))
        # A run without changes marks the last run as recovered, which must not hide the failure of another command.
        if not dry_run and (plan.changes or all(entry.command == COMMAND for entry in last)):
            _apply(cluster, reachable, plan, run)
        return plan


def _drained(seen: Mapping[str, Facts]) -> list[str]:
    return [entry.host for entry in newest_record(seen.values()).hosts]


def _first_facts(host: Host) -> Sequence[Fact[Any]]:
    return (Identity(), _RECORD, _LAST_RUN, MAINTENANCE, *pki_facts(host))


def _plan(cluster: Cluster, connections: Mapping[str, Connection], seen: Mapping[str, Facts]) -> Plan:
    now = datetime.now(UTC)
    pki = gather_pki(cluster, seen, now)
    if pki is None:
        raise PreflightFailed("the hosts have no cluster", hint="`kbootstrap certs schedule --off` ends the schedule")
    # Certificates from a clock that is far ahead would not be valid yet, and those from one far behind not for long.
    offset = max(seen[host.name][Identity()].clock for host in cluster.control_planes if host.name in seen)
    if abs(offset := now.timestamp() - offset) > CLOCK_SKEW.total_seconds():
        message = f"this machine's clock differs from the control plane's by {offset:.0f} s; nothing was renewed"
        raise PreflightFailed(message, hint="synchronize the clocks")
    up = with_batch_settings(builtin_playbook("up"), cluster.settings.upgrades)
    steps = {name: renewal_steps(cluster, cluster.host(name), seen[name], pki, now) for name in connections}
    used = (phase for phase in up.phases if any(phase.phase in of_host for of_host in steps.values()))
    in_order = {"after": None, "after_all": None, "always": False, "when_changed": ()}
    playbook = Playbook(name="renew", phases=tuple(phase.model_copy(update=in_order) for phase in used))
    facts = on_all(connections, lambda name, host: read_facts(host, needed_facts(steps[name])))
    return leaders_last(make_plan(playbook, steps, facts, batch_groups(cluster)), connections)


def renewal_steps(cluster: Cluster, host: Host, facts: Facts, pki: Pki, now: datetime) -> HostSteps:
    """Return the steps that renew the credentials recorded on a host, by phase of `up`."""
    cas = {PAIRS[key][0]: ca for key, ca in pki.cas.items()}
    lifetimes, phases = cluster.settings.certificates, facts[_RECORD] or {}
    window = timedelta(days=lifetimes.renew_before_days) + LONGEST_INTERVAL
    groups = None if host.is_control_plane else _NODE_GROUPS
    credentials = {path for phase in phases.values() for path in phase.paths}

    def after_renewal(unit: Unit) -> Step:
        if unit.name == etcd.UNIT:
            return ReloadedCredentials(unit, etcd.COPY_CREDENTIALS)
        return RestartForCredentials(unit, tuple(path for path in unit.inputs if path in credentials))

    return {
        name: [
            *(RenewedCertificate(path, cas[issuer(path)], lifetimes.days, window, now, groups) for path in phase.paths),
            *(after_renewal(Unit(*unit)) for unit in phase.units),
        ]
        for name, phase in phases.items()
    }


def _apply(cluster: Cluster, connections: Mapping[str, Connection], plan: Plan, run: Run) -> None:
    def checks(task: Task) -> Sequence[Check]:
        """Check only what was restarted, so that a daemon that was already down blocks no renewal."""
        phase, host = plan.phase(task.phase), cluster.host(task.host)
        names = [name for name in (*phase.checks, *phase.gates) if task.disrupts and name not in _SKIPPED_GATES]
        return applicable_checks(CheckContext(cluster, host, (host,)), names)

    def guards(task: Task) -> Sequence[AbstractContextManager[None]]:
        ctx = GuardContext(cluster, cluster.host(task.host), connections, run.owner.run, run.emit)
        return [GUARDS[name](ctx) for name in plan.phase(task.phase).guards]

    def drop_renewed(name: str, host: Connection) -> None:
        if written := {path for task in plan.tasks_on(name) for change in task.changes for path in change.paths}:
            with suppress(KbootstrapError):
                host.run_script(drop_from_baseline(written))

    with journaled_run(connections, plan, run):
        on_all(connections, drop_renewed)
        scale = cluster.settings.timeouts.scale
        Runner(plan, connections, lambda _host, _digests: "", checks, run.emit, guards, scale, run.stop).run()
