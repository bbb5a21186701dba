"""Runs while hosts are away, in maintenance or unreachable: they are skipped, and must not be needed for a quorum."""

from collections.abc import Collection, Mapping

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.unknown_hosts import removal_hint, voters_and_unknown
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.steps.effects import RemovesMember, Restarts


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


def require_quorum_on_restart(cluster: Cluster, seen: Mapping[str, Facts], plan: Plan) -> None:
    """Raise PreflightFailed if an etcd restart would make the quorum depend on members outside the inventory."""
    voters, unknown = voters_and_unknown(cluster, seen)
    restarting = sorted(plan.hosts_with(Restarts(etcd.UNIT)))
    if unknown and restarting and len(voters) - len(unknown) - 1 < quorum(len(voters)):
        names = " ".join(member.host for member in unknown)
        raise PreflightFailed(
            f"etcd restarts on {', '.join(restarting)}, and its quorum would depend on members outside the inventory:"
            f" {names}; nothing was changed",
            hint=removal_hint(names),
        )
