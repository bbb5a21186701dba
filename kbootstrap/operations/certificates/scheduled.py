"""`certs renew --scheduled`: renew certificates while nobody watches, and record whether that worked.

It works from what the last `up` recorded on each host and from the certificates themselves. So it needs no artifacts,
and neither applies an edit of the inventory nor reverts a change on a host.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from kbootstrap.checks.catalogue import CheckContext
from kbootstrap.checks.check import Check
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.daemons import issuer
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import HostSteps, Plan, Task, make_plan, needed_facts
from kbootstrap.engine.playbook import Playbook
from kbootstrap.errors import (
    Advice,
    CheckFailed,
    KbootstrapError,
    Locked,
    PreflightFailed,
    Problem,
    Unhealthy,
    Unreachable,
)
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.maintenance import MAINTENANCE, newest_record
from kbootstrap.facts.installed.pki import gather_pki, pki_facts
from kbootstrap.facts.installed.renewal import LAST_RENEWAL, LONGEST_INTERVAL, RecordedCredentials, Renewal
from kbootstrap.facts.system.identity import Identity
from kbootstrap.guards.catalogue import GUARDS
from kbootstrap.guards.context import GuardContext
from kbootstrap.health.status.certificates import validate_certificates
from kbootstrap.hosts.gather import GatheredFacts, gather_facts, gather_facts_over, query_hosts
from kbootstrap.hosts.leaders import leaders_last
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.certificates.kubeconfig import control_planes
from kbootstrap.operations.certificates.unlisted import membership_facts, unlisted_hosts
from kbootstrap.operations.runner.proposal import Needs, Proposal, Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import applicable_checks, script_stage
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.pki.rotation_record import PAIRS
from kbootstrap.planning.order import batch_groups, with_batch_settings
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.steps.renewal import ReloadedCredentials, RenewedCertificate, RestartForCredentials
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

COMMAND = "certs renew --scheduled"
LOCK_WAIT = timedelta(hours=1)

_SKIPPED_GATES = ("etcd-in-sync", "node-ready")
"""The first fails while a member is away, and etcd is not restarted. The second expects the inventory's version."""
_NODE_GROUPS = frozenset({"system:nodes"})
_RECORD, _FILES = RecordedCredentials(), CertificateFiles()


@dataclass(frozen=True, slots=True)
class ScheduledRenewal:
    """Renews the certificates that are nearly due on all reachable hosts."""

    on_admission: Callable[[], None] = lambda: None
    request = Request(Kind.RENEW_SCHEDULED)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(optional=[host.name for host in cluster.hosts], if_lost=None, lock_wait=LOCK_WAIT)

    def propose(self, run: Run) -> Proposal[None]:
        self.on_admission()
        control_planes(run)  # they have the CAs
        read = gather_facts_over(run.cluster, run.connections, _first_facts)
        run = run.without(read.unread)
        plan = _plan(run.cluster, run.connections, read.seen)
        if run.dry_run and not plan.changes:
            _require_renewed(run.cluster)
        return Proposal(run, [_stage(run, plan)])


@contextmanager
def recorded_renewal(cluster: Cluster) -> Iterator[ScheduledRenewal]:
    """Yield the operation. After the block has run it, check the certificates and record the result for `status`.

    Raises Unreachable if a host is, and Unhealthy if a certificate expires that the run could not renew.
    """
    admitted = threading.Event()
    try:
        yield ScheduledRenewal(admitted.set)
        _require_renewed(cluster)
    except KbootstrapError as error:
        if admitted.is_set() or isinstance(error, Locked):  # else the hosts may be another cluster's
            record_renewal(cluster, ": ".join((str(error), *(problem.text for problem in error.problems[:1]))))
        raise
    record_renewal(cluster)


def record_renewal(cluster: Cluster, error: str = "", who: str | None = None) -> None:
    """Record on all reachable hosts that the schedule exists, and the error of its last run."""
    script = Renewal(datetime.now(UTC), who or new_owner(COMMAND).who, error).script
    query_hosts(cluster, lambda host: host.run_script(script))


def forget_renewal(cluster: Cluster) -> list[str]:
    """Remove the record of the schedule from the hosts. Return those that could not be reached."""
    outcomes = query_hosts(cluster, lambda host: host.run(sh(t"rm -f {LAST_RENEWAL}")).require())
    return [name for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)]


def require_records(cluster: Cluster) -> None:
    """Raise PreflightFailed if a reachable host lacks the record that scheduled renewal works from."""
    if problems := [*_missing_records(gather_facts(cluster, lambda _host: (_RECORD, _FILES)))]:
        raise PreflightFailed("certificates cannot be renewed on a schedule yet", problems)


def _missing_records(gathered: GatheredFacts) -> Iterator[Problem]:
    for name, facts in gathered.seen.items():
        if facts[_FILES] and facts[_RECORD] is None:
            yield Problem(f"{name} has no record of its certificates", hint=Advice("{} writes it", "up"))


def _require_renewed(cluster: Cluster) -> None:
    gathered = gather_facts(cluster, lambda host: (_RECORD, _FILES, MAINTENANCE, *membership_facts(host)))
    files = {name: facts[_FILES] for name, facts in gathered.seen.items()}
    problems = [
        Problem(f"{certificate.host}: {certificate.path}: {'; '.join(certificate.faults)}", hint=certificate.advice)
        for certificate in validate_certificates(cluster, files, datetime.now(UTC))
        if certificate.faults
        and certificate.days_left is not None  # a missing file may belong to an edit of the inventory
    ]
    if problems := [*problems, *_missing_records(gathered), *unlisted_hosts(cluster, gathered.seen)]:
        raise Unhealthy("some certificates need attention", problems)
    if away := {name: failure for name, failure in gathered.unread.items() if name not in _drained(gathered.seen)}:
        raise Unreachable(
            f"the certificates of {', '.join(away)} could not be checked; those of the other hosts are valid",
            output="\n".join(f"{name}: {failure.reason}" for name, failure in away.items()),
            hint="the next run renews them once the host is back, even if they have expired",
        )
    if not api_nodes(cluster, gathered.seen):
        message = "the certificates of the inventory's hosts are valid, but the API does not list the cluster's nodes"
        raise CheckFailed(message, hint=Advice("{} shows why", "status"))


def _drained(facts: Mapping[str, Facts]) -> list[str]:
    return [entry.host for entry in newest_record(facts.values()).hosts]


def _first_facts(host: Host) -> Sequence[Fact[Any]]:
    return (Identity(), _RECORD, *pki_facts(host))


def _plan(cluster: Cluster, connections: Mapping[str, Connection], facts_by_host: Mapping[str, Facts]) -> Plan:
    now = datetime.now(UTC)
    pki = gather_pki(cluster, facts_by_host, now)
    if pki is None:
        raise PreflightFailed("the hosts have no cluster", hint=Advice("{} ends the schedule", "certs schedule off"))
    # Certificates from a clock that is far ahead would not be valid yet, and those from one far behind not for long.
    offset = max(
        facts_by_host[host.name][Identity()].clock for host in cluster.control_planes if host.name in facts_by_host
    )
    if abs(offset := now.timestamp() - offset) > CLOCK_SKEW.total_seconds():
        message = f"this machine's clock differs from the control plane's by {offset:.0f} s"
        raise PreflightFailed(message, hint="synchronize the clocks")
    up = with_batch_settings(builtin_playbook("up"), cluster.settings.upgrades)
    steps = {name: renewal_steps(cluster, cluster.host(name), facts_by_host[name], pki, now) for name in connections}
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


def _stage(run: Run, plan: Plan) -> Stage:
    cluster, connections = run.cluster, run.connections

    def checks(task: Task) -> Sequence[Check]:
        """Check only what was restarted, so that a daemon that was already down blocks no renewal."""
        phase, host = plan.phase(task.phase), cluster.host(task.host)
        names = [name for name in (*phase.checks, *phase.gates) if task.disrupts and name not in _SKIPPED_GATES]
        return applicable_checks(CheckContext(cluster, host, (host,)), names)

    def guards(run: Run, task: Task) -> Sequence[AbstractContextManager[None]]:
        ctx = GuardContext(cluster, cluster.host(task.host), connections, run.owner.run, run.emit)
        return [GUARDS[name](ctx) for name in plan.phase(task.phase).guards if name in GUARDS]

    def drop_renewed(name: str, host: Connection) -> None:
        if written := {path for task in plan.tasks_on(name) for change in task.changes for path in change.paths}:
            with suppress(KbootstrapError):
                host.run_script(drop_from_baseline(written))

    def apply(run: Run, confirmed: Plan) -> None:
        on_all(connections, drop_renewed)
        script_stage(confirmed, checks, guards).apply(run, confirmed)

    return Stage(plan, apply)
