"""Dry runs: the checks that precede a run and a description of its work, without locking or changing anything."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace

from kbootstrap.engine.lock import LockOwner, locked_error, new_owner, parse_owner_file
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import OWNER_FILE, LockOwnerFile
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run, locked_run, require_initial_checks
from kbootstrap.workflows.converge.away import connect_in_service, require_quorum_without_away
from kbootstrap.workflows.converge.converge import (
    BeforeHook,
    PlaybookRequest,
    SavedPlan,
    check_and_plan,
    require_same_plan,
)
from kbootstrap.workflows.converge.firewall_peers import connect_firewall_peers, with_admissions
from kbootstrap.workflows.converge.losses import Confirm, confirm_losses, decline
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.guards.drain_checks import Drains, Evictions, drained_nodes, list_evictions, require_drains
from kbootstrap.workflows.hosts.parallel import on_all

LOCK = LockOwnerFile(OWNER_FILE)


@dataclass(frozen=True, slots=True)
class Preview:
    """What a run would do. `plan` is None if the changes on the hosts can be planned only during the run."""

    plan: Plan | None
    evictions: Evictions = field(default_factory=dict)


def preview(
    cluster: Cluster,
    goal: PlaybookRequest,
    emit: Sink,
    *,
    command: str,
    approved: SavedPlan | None = None,
    before: BeforeHook = lambda cluster, _connections, _owner: cluster,
    amend: Callable[[Plan, Mapping[str, Connection]], Plan] = lambda plan, _connections: plan,
    allowed: AllowedLosses = NO_LOSSES,
    confirm: Confirm = decline,
) -> Preview:
    """Return what `converge` would do with these arguments, or raise the error with which it would refuse.

    The `before` hook must not change the hosts. A real run may write to hosts before it plans; `amend` adds the
    changes that would result from those writes to the plan.
    """
    with (
        connect_in_service(cluster, goal.limit, emit, goal.including) as hosts,
        connect_firewall_peers(hosts, goal.playbook, emit) as peers,
    ):
        cluster, connections, goal = hosts.cluster, hosts.connections, replace(goal, limit=hosts.limit)
        require_unlocked(connections)
        targets = {host.name: connections[host.name] for host in apply_limit(cluster, goal.limit)}
        cluster = before(cluster, targets, new_owner(command))
        plan = with_admissions(cluster, amend(check_and_plan(cluster, connections, goal, emit).plan, targets), peers)
        require_quorum_without_away(cluster, plan)  # again, for the changes that `amend` adds
        if approved is not None:
            require_same_plan(approved, cluster, plan)
        drains = Drains(drained_nodes(plan), allowed)
        require_drains(cluster, connections, drains, emit)
        plan = confirm_losses(plan, confirm)
        require_initial_checks(cluster, connections, plan)
        return Preview(plan, list_evictions(cluster, connections, drains))


def start_run(
    cluster: Cluster, connections: Mapping[str, Connection], owner: LockOwner, emit: Sink, *, dry_run: bool
) -> AbstractContextManager[Run]:
    """Return a context manager that locks the hosts and logs the run's events, unless `dry_run`. Raises Locked."""
    if not dry_run:
        return locked_run(cluster, connections, owner, emit)
    require_unlocked(connections)
    return nullcontext(Run(owner, emit))


def require_unlocked(connections: Mapping[str, Connection]) -> None:
    """Raise Locked if another run holds the lock on one of the hosts. Does not acquire it."""
    notes = on_all(connections, lambda _name, host: parse_owner_file(read_facts(host, (LOCK,))[LOCK]))
    for host, note in notes.items():
        if note is not None:
            raise locked_error(host, note[1])
