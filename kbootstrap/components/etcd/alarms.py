"""etcd's alarms. A run disarms one only when its cause is gone."""

from collections.abc import Collection, Mapping, Sequence

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.components.etcd.members import HASH, etcd_facts, members
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.etcd import AlarmKind, MemberStatus, diverged_hosts
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

DISARM = etcdctl_command(OWN.etcdctl, "alarm", "disarm", seconds=30)


NOSPACE_THRESHOLD = 0.95
"""Share of the quota above which a disarmed NOSPACE alarm would soon return. etcd raises it below 100 %."""
NO_TRUSTED_MEMBER = Problem(
    "etcd has a CORRUPT alarm, and no quorum of its members has the same data",
    hint=Advice(
        f"start stopped members with `systemctl start {etcd.UNIT}`; if all are running, {{}} a backup", "restore"
    ),
)


def disarm_alarms(ctx: HostContext) -> list[Step]:
    """Disarm the etcd alarms that were active when the run began. `up` has checked that the run removes their cause.

    Must follow the restart of all members: one that still has the old quota would raise NOSPACE again.
    """
    status = ctx.facts.get(STATUS, None)
    kinds = sorted({alarm.kind for alarm in status.active_alarms}) if status else []
    return [Command(f"disarm etcd's {' and '.join(kinds)} alarm", DISARM, unless=sh(t"false"))] if kinds else []


def require_clearable_alarms(
    cluster: Cluster, connections: Mapping[str, Connection], facts: Mapping[str, Facts]
) -> None:
    """Raise PreflightFailed if an etcd member's data has diverged, or its database exceeds the inventory's quota."""
    refuse_unwritable([*corruption_problems(cluster, connections, facts), *quota_problems(cluster, facts)])


def refuse_unwritable(problems: Sequence[Problem]) -> None:
    """Raise PreflightFailed if there is a reason why etcd would reject writes."""
    if problems:
        raise PreflightFailed("etcd would reject writes", problems)


def corruption_problems(
    cluster: Cluster, connections: Mapping[str, Connection], facts: Mapping[str, Facts]
) -> list[Problem]:
    """Report the cause of a CORRUPT alarm, if there is one."""
    corrupt = corrupt_members(cluster, connections, facts)
    return [NO_TRUSTED_MEMBER] if corrupt is None else [divergence_problem(corrupt)] if corrupt else []


def quota_problems(cluster: Cluster, facts: Mapping[str, Facts]) -> list[Problem]:
    """Report the databases that do not fit into the inventory's quota."""
    quota = etcd.quota_bytes(cluster)
    return [
        Problem(
            f"{name}: etcd's database has {status.db_bytes} bytes, and etcd.quota_bytes is {quota}",
            hint=etcd.quota_hint(status.db_bytes),
        )
        for name, status in _statuses(cluster, facts).items()
        if quota and status.db_bytes >= quota * (NOSPACE_THRESHOLD if status.has_alarm(AlarmKind.NOSPACE) else 1)
    ]


def has_corrupt_alarm(cluster: Cluster, facts: Mapping[str, Facts]) -> bool:
    """Whether any etcd member reports a CORRUPT alarm."""
    return any(status.has_alarm(AlarmKind.CORRUPT) for status in _statuses(cluster, facts).values())


def corrupt_members(
    cluster: Cluster, connections: Mapping[str, Connection], facts: Mapping[str, Facts]
) -> tuple[str, ...] | None:
    """Return the hosts whose etcd members must be removed to disarm a CORRUPT alarm; None if no member can be trusted.

    Contacts the hosts only if there is such an alarm.
    """
    if not has_corrupt_alarm(cluster, facts):
        return ()
    responding, current = _statuses(cluster, facts), members(cluster, facts)
    statuses = {member.host: responding.get(member.host) for member in current}
    hosts = {name: connections[name] for name, status in statuses.items() if status}
    diverged = (
        diverged_hosts(statuses, on_all(hosts, lambda _name, host: read_facts(host, (HASH,))[HASH]))
        if current
        else None
    )
    if diverged is None:
        return None
    alarms = (alarm for status in responding.values() for alarm in status.active_alarms)
    named = {alarm.member for alarm in alarms if alarm.kind is AlarmKind.CORRUPT}
    # A restarted member fails etcd's initial corruption check, so it has no hash to compare.
    return (*diverged, *(member.host for member in current if member.id in named and member.host not in responding))


def divergence_problem(hosts: Collection[str]) -> Problem:
    """Return a Problem for etcd members whose data differs from the majority's, with the command that repairs them."""
    return Problem(
        f"{', '.join(hosts)}: etcd's data differs from the other members' (CORRUPT alarm)",
        hint=Advice("{} replaces the member and disarms the alarm", f"node replace {' '.join(hosts)} --force"),
    )


def _statuses(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, MemberStatus]:
    return {name: status for name, facts in etcd_facts(cluster, facts).items() if (status := facts[STATUS])}
