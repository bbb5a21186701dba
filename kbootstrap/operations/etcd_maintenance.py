"""`etcd compact` and `etcd defrag`: drop etcd's history, and return its unused space to the file system."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.checks.catalogue import CheckContext, etcd_replicating
from kbootstrap.checks.check import Check, Condition
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import backup, defrag
from kbootstrap.components.etcd.alarms import NOSPACE_THRESHOLD
from kbootstrap.components.etcd.members import RETRY_HINT
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import Advice, CheckFailed, PreflightFailed, Problem
from kbootstrap.events import Sink, reported_phase
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.etcd import AlarmKind, EtcdStatus, MemberStatus
from kbootstrap.facts.system.paths import PathState
from kbootstrap.guards.balancers import out_of_balancers
from kbootstrap.guards.context import GuardContext
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import OWN, layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Proposal, Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.records.maintenance import maintenance_error
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import Script, quote, sh
from kbootstrap.steps.step import Change, fingerprint
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection, Result
from kbootstrap.transport.log import log_as
from kbootstrap.transport.parallel import on_all

CATCH_UP_SECONDS = 15
"""The age of the revision at which history is cut. Watches and paginated lists fail if they are further behind."""
RECORDER_SECONDS = 45
"""Timeout for continuous backups to record the current revision: three of their rounds."""

_RUN_DIRECTORY = "/run/kbootstrap/defrag"

PLAYBOOK = Playbook(
    name="etcd",
    phases=(
        Phase(phase="compact"),
        Phase(phase="defrag", rolling=True),
        Phase(phase="quota", always=True),
        Phase(phase="disarm"),
    ),
)


@dataclass(frozen=True, slots=True)
class Maintenance:
    """What to do to etcd. `force` compacts history that continuous backups have not recorded."""

    compact: bool = False
    defrag: bool = False
    force: bool = False

    @property
    def command(self) -> str:
        """The kbootstrap command that requests it."""
        name = "etcd compact" if not self.defrag else "etcd defrag --compact" if self.compact else "etcd defrag"
        return f"{name} --allow-gap" if self.force else name

    @property
    def request(self) -> Request:
        return Request(Kind.ETCD, self.command)

    def needs(self, cluster: Cluster) -> Needs:
        others = [host.name for host in cluster.hosts if not host.is_etcd]
        return Needs(optional=others, including=[host.name for host in cluster.hosts])

    def propose(self, run: Run) -> Proposal[None]:
        if drained := [entry for name, entry in run.maintenance.items() if run.cluster.host(name).is_etcd]:
            raise maintenance_error(drained)
        return Proposal(run, [maintenance_stage(run, self)])


def maintenance_stage(run: Run, wanted: Maintenance) -> Stage:
    """Plan to compact etcd, or to defragment its members one at a time and then disarm a NOSPACE alarm, or both.

    Raises PreflightFailed if that is not safe now.
    """
    cluster = run.cluster
    plan, quota = _checked_plan(cluster, run.connections, wanted, run.emit), etcd.quota_bytes(cluster)

    def checks(task: Task) -> Sequence[Check]:
        return [below_quota(quota, wanted, layout_of(cluster).etcdctl)] if task.phase == "quota" and quota else []

    def guards(run: Run, task: Task) -> Sequence[AbstractContextManager[None]]:
        host = cluster.host(task.host)
        stops_apiserver = kube_apiserver.UNIT in defrag.units_to_stop(cluster, host) and not plan.tasks_of("disarm")
        ctx = GuardContext(cluster, host, run.connections, run.owner.run, run.emit)
        return [out_of_balancers(ctx)] if stops_apiserver else []

    return script_stage(plan, checks, guards)


def _checked_plan(cluster: Cluster, connections: Mapping[str, Connection], wanted: Maintenance, emit: Sink) -> Plan:
    """Plan the maintenance. Raises PreflightFailed if it is not safe now."""
    hosts = {host.name: connections[host.name] for host in cluster.etcd_members}
    with reported_phase(emit, "check"):
        statuses = _read_members(hosts, layout_of(cluster).etcd_status)
        revision = min(status.revision for status in statuses.values())
        if wanted.defrag:
            _require_defragmentable(cluster, hosts)
        else:
            first = cluster.etcd_members[0]
            in_sync = etcd_replicating(CheckContext(cluster, first, cluster.hosts))
            _require(cluster, {first.name: hosts[first.name]}, in_sync, "not all etcd members are healthy and in sync")
        if wanted.compact and cluster.settings.backup.continuous and not wanted.force:
            _require(cluster, hosts, recorded(revision), "continuous backups have not recorded etcd's history yet")
    return make_plan(cluster, statuses, wanted, revision)


def make_plan(cluster: Cluster, statuses: Mapping[str, MemberStatus], wanted: Maintenance, revision: int) -> Plan:
    """Plan the maintenance of the members, whose `statuses` are by host. `revision` is the oldest one to keep."""
    etcdctl = layout_of(cluster).etcdctl
    tasks = [Task("compact", name, (compaction(revision, etcdctl),)) for name in statuses] if wanted.compact else []
    if wanted.defrag:
        leader_last = sorted(statuses, key=lambda name: statuses[name].member == statuses[name].leader)
        tasks += [
            Task("defrag", name, (_defragmentation(cluster, name, statuses[name]),), serving=True)
            for name in leader_last
        ]
        if any(status.has_alarm(AlarmKind.NOSPACE) for status in statuses.values()):
            tasks += [
                *(Task("quota", name, ()) for name in statuses),
                Task("disarm", leader_last[0], (disarm_nospace(etcdctl),)),
            ]
    return Plan(PLAYBOOK, tuple(tasks))


def _read_members(hosts: Mapping[str, Connection], fact: EtcdStatus) -> dict[str, MemberStatus]:
    """Read the members' status. Raises PreflightFailed unless all respond, have a leader and are not corrupt."""
    responses = on_all(hosts, lambda _name, host: read_facts(host, (fact,))[fact])
    statuses = {name: status for name in hosts if (status := responses[name]) and status.leader}
    problems = [
        Problem(f"{name}: its etcd member {'has no leader' if responses[name] else 'does not respond'}")
        for name in hosts
        if name not in statuses
    ]
    if any(status.has_alarm(AlarmKind.CORRUPT) for status in statuses.values()):
        problems.append(Problem("etcd has a CORRUPT alarm"))
    if problems:
        raise PreflightFailed("etcd is not healthy", problems, hint=RETRY_HINT)
    return statuses


def _require_defragmentable(cluster: Cluster, hosts: Mapping[str, Connection]) -> None:
    """Run the job's checks on all members, so that none fails halfway through the run. Raises PreflightFailed."""

    def check(name: str, host: Connection) -> Result:
        files, command = defrag.JOB.deliver(defrag.config_of(cluster, cluster.host(name)), sh(t"$work"))
        script = sh(
            t"set -e\nwork=$(mktemp -d /run/kbootstrap.XXXXXXXX)\ntrap 'rm -r $work' EXIT\n{files}{command} check"
        )
        with log_as("check that the etcd member can be defragmented"):
            return host.run_script(script, timeout=COMMAND_TIMEOUT * cluster.settings.timeouts.scale)

    results = on_all(hosts, check)
    problems = [Problem(f"{name}: {result.errors}") for name, result in results.items() if not result.ok]
    if problems:
        hint = Advice("{} shows the cluster's health; run the same command again after the repair", "status")
        raise PreflightFailed("etcd cannot be defragmented safely", problems, hint=hint)


def _require(cluster: Cluster, hosts: Mapping[str, Connection], check: Check, failure: str) -> None:
    """Wait for a check to pass on the hosts. Raises PreflightFailed."""

    def problem(name: str, _host: Connection) -> Problem | None:
        try:
            wait_for_check(check, name, hosts, cluster.settings.timeouts.scale)
        except CheckFailed as error:
            return Problem(f"{name}: {error.output or error.message}")
        return None

    if problems := [result for result in on_all(hosts, problem).values() if result]:
        raise PreflightFailed(failure, problems, hint=check.hint)


def recorded(revision: int) -> Check:
    """Check that the host's continuous backup has recorded etcd's changes up to `revision`."""
    position = PathState(PurePosixPath(backup.RECORDER_STATE, "position"))

    def problem(facts: Facts) -> str:
        word = b"".join(facts[position].content.split()[1:2])
        last = int(word) if word.isdigit() else 0
        return "" if last >= revision else f"recorded up to revision {last} of {revision}"

    return Check(
        "changes-recorded",
        Condition((position,), problem),
        deadline=RECORDER_SECONDS,
        hint=Advice("{} shows why; `--allow-gap` compacts anyway, with a gap until the next snapshot", "status"),
    )


def compaction(revision: int, etcdctl: Script = OWN.etcdctl) -> Change:
    """The change that drops etcd's history before `revision`, and waits until the host's member has freed the space.

    The first request compacts all members. etcd rejects the others, but only once their member has finished.
    """
    return Change(
        title=f"compact etcd's history up to revision {revision}",
        script=sh(
            t"sleep {CATCH_UP_SECONDS}\n"
            t"reply=$({etcdctl_command(etcdctl, 'compaction', '--physical', str(revision), seconds=600)} 2>&1) ||\n"
            t"""  case $reply in *'has been compacted'*) ;; *) echo "$reply" >&2; exit 1 ;; esac"""
        ),
        fingerprint=fingerprint("compact", str(revision)),
    )


def _defragmentation(cluster: Cluster, name: str, status: MemberStatus) -> Change:
    """The change that runs the defragmentation as a unit, so that it finishes even if this machine is lost."""
    host = cluster.host(name)
    stopped = () if status.has_alarm(AlarmKind.NOSPACE) else defrag.units_to_stop(cluster, host)
    moves = status.member == status.leader and len(cluster.etcd_members) > 1
    out, err = f"{_RUN_DIRECTORY}/out", f"{_RUN_DIRECTORY}/err"
    files, command = defrag.JOB.deliver(defrag.config_of(cluster, host), quote(_RUN_DIRECTORY))
    return Change(
        title="defragment the etcd member",
        script=sh(
            t"mkdir -p {_RUN_DIRECTORY}\n{files}rm -f {out} {err}\n"
            # Not --wait --pipe, which need D-Bus: a dedicated etcd host of another tool may lack it.
            t"systemd-run --quiet --collect --service-type=oneshot --unit=etcd-defrag-manual"
            t" --property='ExecStopPost={command} resume'"
            t" /bin/sh -c 'exec {command} run >{out} 2>{err}' || {{ cat {err} >&2; exit 1; }}\n"
            t'tell "$(cat {out})"\nsystemctl reset-failed {defrag.SERVICE} 2>/dev/null || :'
        ),
        fingerprint=fingerprint("defrag"),
        diff=f"{status.db_used_bytes / 2**20:.0f} of {status.db_bytes / 2**20:.0f} MiB are in use"
        + ("; another member becomes the leader" if moves else "")
        + (f"; stops {' and '.join(stopped)} meanwhile" if stopped else "; requests to it wait meanwhile"),
        disrupts=True,
        effects=etcd.STOPS,
        extra_seconds=defrag.MEMBER_SECONDS,
    )


def below_quota(quota: int, wanted: Maintenance, etcdctl: Script = OWN.etcdctl) -> Check:
    """Check that the host's etcd database is small enough for a NOSPACE alarm not to return at once."""
    fact = EtcdStatus(etcdctl)

    def problem(facts: Facts) -> str:
        if (status := facts[fact]) is None:
            return facts.reason(fact)
        if status.db_bytes < int(quota * NOSPACE_THRESHOLD):
            return ""
        return (
            f"the NOSPACE alarm stays: the database still has {status.db_bytes} bytes, and etcd.quota_bytes is {quota}"
        )

    hint = etcd.larger_quota_hint(quota) if wanted.compact else etcd.quota_hint(quota)
    return Check("below-quota", Condition((fact,), problem), deadline=2, hint=hint)


def disarm_nospace(etcdctl: Script = OWN.etcdctl) -> Change:
    """The change that disarms the NOSPACE alarm. etcdctl disarms all alarms, so it fails if there is a CORRUPT one."""
    refuse = sh(t'case $alarms in *CORRUPT*) echo "$alarms" >&2; exit 1 ;; esac')
    script = sh(t"alarms=$({etcdctl} alarm list)\n{refuse}\n{etcdctl_command(etcdctl, 'alarm', 'disarm', seconds=30)}")
    return Change("disarm etcd's NOSPACE alarm", script, fingerprint("disarm"))
