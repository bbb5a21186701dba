"""Runs while hosts are away, in maintenance or unreachable: they are skipped, and must not be needed for a quorum."""

from collections.abc import Collection, Mapping, Sequence

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance, newest_record
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.steps.effects import RemovesMember, Restarts


def require_in_service(seen: Mapping[str, Facts], names: Collection[str]) -> None:
    """Raise PreflightFailed if one of these hosts is in maintenance, as after a drain that held the lock."""
    if found := [entry for entry in newest_record(seen.values()).hosts if entry.host in names]:
        raise maintenance_error(found)


def maintenance_error(entries: Sequence[Maintenance]) -> PreflightFailed:
    """Return the error for a run that would have to change these hosts."""
    problems = [Problem(f"{entry.host} was drained by {entry.who}", hint=entry.advice) for entry in entries]
    return PreflightFailed("this command cannot change hosts that are in maintenance; nothing was changed", problems)


def require_quorum_without_away(cluster: Cluster, plan: Plan, drained: Collection[str] = ()) -> None:
    """Raise PreflightFailed if the plan stops or removes an etcd member that the quorum needs while others are away."""
    members = [host.name for host in cluster.etcd_members]
    away = cluster.away_members
    commands = (("node", "resume", name) for name in away if name in drained)
    bring_back = Advice(f"first bring back {', '.join(away)} ({{}})", next(commands, ("status",)))
    effects = (effect for task in plan.tasks for change in task.changes for effect in change.effects)
    removed = {effect.host: effect.healthy for effect in effects if isinstance(effect, RemovesMember)}
    left = {*members} - {*removed}
    if away and any(removed.values()) and len(left - {*away}) < quorum(len(left)):
        raise PreflightFailed(
            f"without {', '.join(removed)}, etcd's quorum would depend on {', '.join(away)}; nothing was changed",
            hint=bring_back,
            code="node-needed",
        )
    interrupted = dict.fromkeys(
        task.host
        for task in plan.tasks
        for change in task.changes
        if task.host in members and (change.reboots or Restarts(etcd.UNIT) in change.effects)
    )
    if away and interrupted and len(members) - len(away) - 1 < quorum(len(members)):
        raise PreflightFailed(
            f"etcd would restart on {', '.join(interrupted)}, but without {', '.join(away)} its quorum needs every"
            " other member; nothing was changed",
            hint=bring_back + "; until then, skip the etcd hosts"
            " with --limit '!etcd', or keep etcd's settings and its version in `artifacts.versions` as they are",
        )
