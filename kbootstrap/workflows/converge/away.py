"""Runs while hosts are away, in maintenance or unreachable: they are skipped, and must not be needed for a quorum."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance, newest_record
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.steps.effects import RemovesMember, Restarts
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.access import connect_reachable, require_all
from kbootstrap.workflows.hosts.maintenance import read_record


@dataclass(frozen=True, slots=True)
class Targets:
    """The hosts of a run. `limit` and `connections` omit the hosts in maintenance, and `cluster.away` has them."""

    cluster: Cluster
    limit: tuple[str, ...]
    connections: dict[str, Connection]
    maintenance: Mapping[str, Maintenance]
    """The hosts in maintenance by name, even those that the run includes."""


@contextmanager
def connect_in_service(
    cluster: Cluster, limit: Sequence[str], emit: Sink, including: Collection[str] = ()
) -> Iterator[Targets]:
    """Connect to the target hosts, and to the reachable control-plane hosts (for the keys), etcd hosts (for the
    member list) and load balancers (which must be updated when an apiserver stops).

    Hosts in maintenance are skipped, except those in `including`. Raises PreflightFailed if no target is left.
    """
    wanted = {host.name for host in apply_limit(cluster, limit)}
    candidates = [host for host in cluster.hosts if host.name in wanted or not host.is_only_worker]
    with connect_reachable(cluster, candidates) as (connections, failures):
        names = {host.name for host in cluster.hosts}
        entries = {entry.host: entry for entry in read_record(cluster, connections).hosts if entry.host in names}
        away = {name: entry for name, entry in entries.items() if name not in including}
        if wanted <= away.keys():
            raise maintenance_error([entry for name, entry in away.items() if name in wanted])
        missing = {name: failure for name, failure in failures.items() if name in wanted and name not in away}
        require_all(missing, "fix access to them; `plan`, `up` and `upgrade` can skip a host with --limit '!HOST'")
        for name in sorted(wanted & away.keys()):
            emit(Note(f"is in maintenance and is skipped; {away[name].advice}", name, "warning"))
        yield Targets(
            replace(cluster, away=frozenset(away)),
            (*limit, *(f"!{name}" for name in away)),
            {name: connection for name, connection in connections.items() if name not in away},
            entries,
        )


def require_in_service(seen: Mapping[str, Facts], names: Collection[str]) -> None:
    """Raise PreflightFailed if one of these hosts is in maintenance, as after a drain that held the lock."""
    if found := [entry for entry in newest_record(seen.values()).hosts if entry.host in names]:
        raise maintenance_error(found)


def maintenance_error(entries: Sequence[Maintenance]) -> PreflightFailed:
    """Return the error for a run that would have to change these hosts."""
    problems = [Problem(f"{entry.host} was drained by {entry.who}", hint=entry.advice) for entry in entries]
    return PreflightFailed("this command cannot change hosts that are in maintenance; nothing was changed", problems)


def require_quorum_without_away(cluster: Cluster, plan: Plan) -> None:
    """Raise PreflightFailed if the plan stops or removes an etcd member that the quorum needs while others are away."""
    members = [host.name for host in cluster.etcd_members]
    away = cluster.away_members
    effects = (effect for task in plan.tasks for change in task.changes for effect in change.effects)
    removed = {effect.host: effect.healthy for effect in effects if isinstance(effect, RemovesMember)}
    left = {*members} - {*removed}
    if away and any(removed.values()) and len(left - {*away}) < quorum(len(left)):
        raise PreflightFailed(
            f"without {', '.join(removed)}, etcd's quorum would depend on {', '.join(away)}; nothing was changed",
            hint=Advice(f"first bring back {', '.join(away)}: {{}} shows how", "status"),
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
            hint=f"first bring back {', '.join(away)} (`kbootstrap status` shows how); until then, skip the etcd hosts"
            " with --limit '!etcd', or keep etcd's settings and its version in `artifacts.versions` as they are",
        )
