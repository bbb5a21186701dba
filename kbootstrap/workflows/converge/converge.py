"""Compare the hosts with the desired state from a playbook and the inventory, and apply the differences."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from kbootstrap.components.node.data_path import data_path_facts, data_path_faults
from kbootstrap.engine.journal import current_time
from kbootstrap.engine.lock import LockOwner, new_owner
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.engine.version_record import RECORDED_VERSION, require_not_newer
from kbootstrap.errors import InvalidInput, KbootstrapError, PreflightFailed
from kbootstrap.events import Sink, ignore
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import NOBODY_LEAVING
from kbootstrap.pki.ca import Pki
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.access.store import sync_records
from kbootstrap.workflows.converge.alarms import require_clearable_alarms
from kbootstrap.workflows.converge.apply import execute_plan, locked_run
from kbootstrap.workflows.converge.away import (
    connect_in_service,
    maintenance_error,
    require_in_service,
    require_quorum_without_away,
)
from kbootstrap.workflows.converge.etcd_join import JOIN_FACTS, joining_hosts
from kbootstrap.workflows.converge.etcd_move import leaving_members, require_no_move, require_same_cluster
from kbootstrap.workflows.converge.failed_lists import warn_of_failed_lists
from kbootstrap.workflows.converge.firewall_peers import connect_firewall_peers, with_admissions
from kbootstrap.workflows.converge.former_settings import report_former_settings
from kbootstrap.workflows.converge.immutable import immutable_facts, require_immutable_unchanged
from kbootstrap.workflows.converge.ingresses import ingress_facts, warn_of_ingresses
from kbootstrap.workflows.converge.losses import Confirm, decline
from kbootstrap.workflows.converge.mixed_versions import keep_versions
from kbootstrap.workflows.converge.node_ports import warn_of_node_ports
from kbootstrap.workflows.converge.pod_cidrs import require_updated_controllers
from kbootstrap.workflows.converge.readmission import with_readmissions
from kbootstrap.workflows.converge.service_cidr import require_dns_moved
from kbootstrap.workflows.converge.unknown_hosts import NODES, require_known_members, require_quorum_on_restart
from kbootstrap.workflows.converge.versions import (
    ETCD_VERSION,
    VERSIONS,
)
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.guards.drain_checks import Drains, drained_nodes, require_drains, warn_of_drain_blockers
from kbootstrap.workflows.operation.unfinished import operation_facts
from kbootstrap.workflows.planning.artifacts import architecture_of
from kbootstrap.workflows.planning.installed import InstalledArtifacts
from kbootstrap.workflows.planning.planner import (
    ExtraSteps,
    InitialFacts,
    PlanContext,
    build_plan,
    gather_initial_facts,
    no_extra_steps,
)
from kbootstrap.workflows.planning.supply import fetch_for_bare_hosts
from kbootstrap.workflows.preflight.checks import preflight_facts, require_preflight

PLAN_KIND = "kbootstrap-plan/v1"


class PlanOutdated(KbootstrapError):
    """The hosts, or the inventory, have changed since a plan was saved."""


@dataclass(frozen=True, slots=True)
class SavedPlan:
    """The file that `plan --out` writes: the changes and a fingerprint of the resulting state. Contains no secrets."""

    cluster: str
    made: str
    fingerprint: str
    changes: tuple[str, ...]

    def to_json(self) -> str:
        return json.dumps({"kind": PLAN_KIND, **asdict(self)}, indent=2)


def to_saved_plan(cluster: Cluster, plan: Plan) -> SavedPlan:
    """Convert a plan to its saved form."""
    changes = tuple(f"{task.host}: {task.phase}: {change.title}" for task in plan.tasks for change in task.changes)
    return SavedPlan(cluster.name, current_time(), plan.fingerprint, changes)


def load_saved_plan(path: Path) -> SavedPlan:
    """Read a saved plan. Raises InvalidInput if the file is not one."""
    try:
        value = json.loads(path.read_text(encoding="utf-8"))
        if value["kind"] != PLAN_KIND:
            raise ValueError(f"its kind is {value['kind']!r}")
        return SavedPlan(value["cluster"], value["made"], value["fingerprint"], tuple(value["changes"]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise InvalidInput(f"{path} is not a saved plan: {error}", hint="create one with `plan --out`") from error


@dataclass(frozen=True, slots=True)
class PlaybookRequest:
    """What to run: a playbook, the directory of its files, and the target hosts (names and roles; empty means all)."""

    playbook: Playbook
    directory: Path = Path()
    limit: tuple[str, ...] = ()
    including: tuple[str, ...] = ()
    """The hosts to change even if they are in maintenance, whatever version they have."""
    extra_steps: ExtraSteps = no_extra_steps
    repairs: bool = False
    """Whether an inventory with a newer Kubernetes than the hosts' is accepted. The hosts keep their versions."""
    assume: Callable[[str, Facts], Facts] = lambda _host, facts: facts
    """Returns a host's facts as the run's earlier stages will leave them."""
    pki: Pki | None = field(default=None, repr=False)
    """Overrides the keys on the hosts."""


def plan(cluster: Cluster, goal: PlaybookRequest, emit: Sink) -> Plan:
    """Return the changes that the playbook would make now. Only reads from the hosts."""
    with (
        connect_in_service(cluster, goal.limit, emit, goal.including) as hosts,
        connect_firewall_peers(hosts, goal.playbook, emit) as peers,
    ):
        found = check_and_plan(hosts.cluster, hosts.connections, replace(goal, limit=hosts.limit), emit).plan
        found = with_admissions(cluster, found, peers)
        warn_of_drain_blockers(cluster, hosts.connections, Drains(drained_nodes(found)), emit)
        return found


BeforeHook = Callable[[Cluster, Mapping[str, Connection], LockOwner], Cluster]
"""A hook that runs on the target hosts after locking and before any facts are read. Returns the cluster to apply."""

AroundHook = Callable[[Cluster, Mapping[str, Connection], PlanContext, Sink], AbstractContextManager[None]]
"""A context manager around the execution of the plan, while the hosts are locked."""

RefusalHook = Callable[[Mapping[str, Connection], LockOwner], None]
"""A hook that runs on the target hosts if the run is refused before its first change."""


def converge(
    cluster: Cluster,
    goal: PlaybookRequest,
    emit: Sink,
    *,
    command: str,
    approved: SavedPlan | None = None,
    before: BeforeHook = lambda cluster, _connections, _owner: cluster,
    around: AroundHook = lambda _cluster, _connections, _plan_ctx, _emit: nullcontext(),
    refused: RefusalHook = lambda _connections, _owner: None,
    allowed: AllowedLosses = NO_LOSSES,
    confirm: Confirm = decline,
) -> Plan:
    """Apply the playbook and the inventory to the hosts, and wait for the playbook's checks.

    `command` is recorded in the journal and the lock. With `approved`, execute exactly that plan or refuse. Drains
    delete only the data in `allowed`, and changes that lose data are made only if `confirm` agrees. Raises Locked if
    another run is changing the cluster, and PreflightFailed before anything is changed.
    """
    owner = new_owner(command)
    with (
        connect_in_service(cluster, goal.limit, emit, goal.including) as hosts,
        connect_firewall_peers(hosts, goal.playbook, emit) as peers,
        locked_run(cluster, {**hosts.connections, **peers}, owner, emit) as run,
    ):
        cluster, connections, goal = hosts.cluster, hosts.connections, replace(goal, limit=hosts.limit)
        wanted = {host.name for host in apply_limit(cluster, goal.limit)}
        targets = {name: host for name, host in connections.items() if name in wanted}
        cluster = before(cluster, targets, owner)
        try:
            plan_ctx = check_and_plan(cluster, connections, goal, run.emit)
            if peers:
                plan_ctx = replace(plan_ctx, plan=with_admissions(cluster, plan_ctx.plan, peers))
            if approved is not None:
                require_same_plan(approved, cluster, plan_ctx.plan)
            require_drains(cluster, connections, Drains(drained_nodes(plan_ctx.plan), allowed), run.emit)
        except PreflightFailed:
            refused(targets, owner)
            raise
        run.allowed, run.confirm = allowed, confirm
        with around(cluster, connections, plan_ctx, run.emit):
            changed = {name: peer for name, peer in peers.items() if plan_ctx.plan.tasks_on(name)}
            executed = execute_plan(cluster, {**connections, **changed}, plan_ctx, run)
        if any("rbac" in phase.components for phase in goal.playbook.phases):
            sync_records(cluster, connections, run.emit)
        return executed


@contextmanager
def connect_targets(cluster: Cluster, limit: Sequence[str] = ()) -> Iterator[dict[str, Connection]]:
    """Connect as `connect_in_service` does, for a run that cannot skip a host: raises PreflightFailed instead."""
    wanted = [host.name for host in apply_limit(cluster, limit)]
    with connect_in_service(cluster, limit, ignore) as hosts:
        if found := [entry for name, entry in hosts.maintenance.items() if name in wanted]:
            raise maintenance_error(found)
        yield hosts.connections


def gather_and_preflight(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    wanted: Collection[str],
    emit: Sink,
    more: Callable[[Host], Sequence[Fact[Any]]] = lambda _host: (),
    assume: Callable[[str, Facts], Facts] = lambda _host, facts: facts,
) -> dict[str, InitialFacts]:
    """Return the initial facts of all connected hosts, after preflight. `more` returns extra facts to read from a host.

    Raises PreflightFailed if a host in `wanted` fails preflight.
    """
    hosts = {name: cluster.host(name) for name in connections}
    common: tuple[Fact[Any], ...] = (RECORDED_VERSION, VERSIONS, ETCD_VERSION, MAINTENANCE, *JOIN_FACTS)
    facts = {
        name: (
            *preflight_facts(cluster, host),
            *immutable_facts(cluster, host),
            *operation_facts(host),
            *common,
            *more(host),
        )
        for name, host in hosts.items()
    }
    looks = gather_initial_facts(cluster, connections, facts)
    looks = {name: replace(look, facts=assume(name, look.facts)) for name, look in looks.items()}
    for name, look in looks.items():  # plans and dry runs take no lock, which checks this too
        require_not_newer(name, look.facts[RECORDED_VERSION])
    require_preflight(cluster, {name: look for name, look in looks.items() if name in wanted}, emit)
    return looks


def check_ahead(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    goal: PlaybookRequest,
    emit: Sink,
    wiped: Collection[str] = (),
) -> None:
    """Make the checks of a later `check_and_plan` that do not depend on etcd's members, and fetch its artifacts.

    `cluster` is the one after the run's earlier stages, which reset the `wiped` hosts.
    """
    connections = {host.name: connections[host.name] for host in cluster.hosts if host.name in connections}
    wanted = [host.name for host in apply_limit(cluster, goal.limit) if host.name in connections]
    looks = gather_and_preflight(cluster, connections, wanted, emit, assume=goal.assume)
    seen = {name: look.facts for name, look in looks.items()}
    cluster = keep_versions(cluster, connections, seen, emit, fresh={*wiped, *goal.including}, repairs=goal.repairs)
    staying = {name: one for name, one in connections.items() if name not in wiped}
    require_immutable_unchanged(cluster, {name: seen[name] for name in staying})
    changing, left = {name: staying[name] for name in wanted if name in staying}, {n: looks[n] for n in staying}
    build_plan(cluster, changing, left, goal.playbook, goal.directory, emit, pki=goal.pki, peers=staying)
    if bare := [name for name in wanted if name in wiped]:
        architectures = {name: architecture_of(name, facts[Identity()].arch) for name, facts in seen.items()}
        fetch_for_bare_hosts(InstalledArtifacts(cluster, connections, architectures, emit), seen, bare)


def check_and_plan(
    cluster: Cluster, connections: Mapping[str, Connection], goal: PlaybookRequest, emit: Sink
) -> PlanContext:
    """Gather all facts for a run and build its plan. Raises PreflightFailed if the run must not start."""

    def extra_facts(host: Host) -> Sequence[Fact[Any]]:
        return (*data_path_facts(cluster, host), *ingress_facts(cluster, host))

    wanted = {host.name for host in apply_limit(cluster, goal.limit)}
    looks = gather_and_preflight(cluster, connections, wanted, emit, extra_facts, goal.assume)
    seen = {name: look.facts for name, look in looks.items()}
    require_in_service(seen, wanted - {*goal.including})
    cluster = keep_versions(cluster, connections, seen, emit, fresh=goal.including, repairs=goal.repairs)
    require_immutable_unchanged(cluster, seen)
    report_former_settings(cluster, seen, emit)
    components = {name for phase in goal.playbook.phases for name in phase.components}
    if "kubelet" in components and not wanted.issuperset(host.name for host in cluster.control_planes):
        require_dns_moved(cluster, seen)
    joining, leaving = frozenset[str](), NOBODY_LEAVING
    if "etcd" in components:
        require_same_cluster(cluster, seen)
        require_known_members(cluster, seen, emit)
        require_clearable_alarms(cluster, connections, seen)
        leaving = leaving_members(cluster, seen, wanted)
        joining = joining_hosts(cluster, seen, wanted)
    elif "kube-apiserver" in components:
        require_no_move(cluster, seen)
    changing = {name: connection for name, connection in connections.items() if name in wanted}
    api = next(filter(None, (facts.get(NODES, None) for facts in seen.values())), None)
    faults = data_path_faults(cluster, seen, api.nodes if api else None)
    plan_ctx = build_plan(
        cluster,
        changing,
        looks,
        goal.playbook,
        goal.directory,
        emit,
        pki=goal.pki,
        faults=faults,
        extra_steps=goal.extra_steps,
        joining=joining,
        leaving=leaving,
        peers=connections,
    )
    require_quorum_on_restart(cluster, seen, plan_ctx.plan)
    require_quorum_without_away(cluster, plan_ctx.plan)
    warn_of_node_ports(cluster, connections, seen, emit)
    warn_of_ingresses(cluster, seen, emit)
    warn_of_failed_lists(plan_ctx.seen, emit)
    require_updated_controllers(cluster, seen, plan_ctx.plan)
    return replace(plan_ctx, plan=with_readmissions(cluster, connections, seen, plan_ctx.plan))


def require_same_plan(approved: SavedPlan, cluster: Cluster, plan: Plan) -> None:
    """Raise PlanOutdated unless `plan` does what the approved plan does."""
    current = to_saved_plan(cluster, plan)
    if approved.cluster != current.cluster:
        raise InvalidInput(f"the plan is for the cluster {approved.cluster!r}, not for {current.cluster!r}")
    if plan.has_fingerprint(approved.fingerprint):
        return
    removed = [f"- {line}" for line in approved.changes if line not in current.changes]
    new = [f"+ {line}" for line in current.changes if line not in approved.changes]
    raise PlanOutdated(
        f"the hosts or the inventory have changed since the plan was created ({approved.made}); nothing was done",
        # Only the end of a long output is shown, and what the user has approved matters most.
        output="\n".join(new + removed) or "the same changes, with different content",
        hint="create a new plan and review it",
    )
