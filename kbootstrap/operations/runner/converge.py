"""Compare the hosts with the desired state from a playbook and the inventory: checks, then a plan."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from kbootstrap.components.etcd.alarms import require_clearable_alarms
from kbootstrap.components.etcd.bootstrap import JOIN_FACTS, joining_hosts
from kbootstrap.components.etcd.leaving import leaving_members, require_no_move, require_same_cluster
from kbootstrap.components.etcd.unknown_hosts import NODES, require_known_members
from kbootstrap.components.node.data_path import data_path_facts, data_path_faults
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE, newest_record
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.preflight.checks import preflight_facts, require_preflight
from kbootstrap.hosts.connect import read_reachable
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import NOBODY_LEAVING
from kbootstrap.operations.runner.away import require_quorum_on_restart, require_quorum_without_away
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.artifacts import architecture_of
from kbootstrap.planning.failed_lists import warn_of_failed_lists
from kbootstrap.planning.initial_facts import InitialFacts, gather_initial_facts
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.planning.mixed_versions import keep_versions
from kbootstrap.planning.planner import ExtraSteps, PlanContext, build_plan, no_extra_steps
from kbootstrap.planning.readmission import with_readmissions
from kbootstrap.planning.supply import fetch_for_bare_hosts
from kbootstrap.planning.transitions.former_settings import report_former_settings
from kbootstrap.planning.transitions.immutable import immutable_facts, require_immutable_unchanged
from kbootstrap.planning.transitions.ingresses import ingress_facts, warn_of_ingresses
from kbootstrap.planning.transitions.issuers import require_unused_issuers
from kbootstrap.planning.transitions.pod_network import require_updated_controllers
from kbootstrap.planning.transitions.services import require_dns_moved, warn_of_node_ports
from kbootstrap.planning.versions import ETCD_VERSION, VERSIONS
from kbootstrap.records.maintenance import require_in_service
from kbootstrap.records.unfinished import operation_facts
from kbootstrap.transport.connection import Connection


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
    common: tuple[Fact[Any], ...] = (VERSIONS, ETCD_VERSION, MAINTENANCE, *JOIN_FACTS)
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
    gathered = gather_initial_facts(cluster, connections, facts)
    gathered = {name: replace(initial, facts=assume(name, initial.facts)) for name, initial in gathered.items()}
    require_preflight(cluster, {name: initial for name, initial in gathered.items() if name in wanted}, emit)
    return gathered


def check_ahead(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    request: PlaybookRequest,
    emit: Sink,
    wiped: Collection[str] = (),
) -> None:
    """Make the checks of a later `check_and_plan` that do not depend on etcd's members, and fetch its artifacts.

    `cluster` is the one after the run's earlier stages, which reset the `wiped` hosts.
    """
    connections = {host.name: connections[host.name] for host in cluster.hosts if host.name in connections}
    wanted = [host.name for host in apply_limit(cluster, request.limit) if host.name in connections]
    gathered = gather_and_preflight(cluster, connections, wanted, emit, assume=request.assume)
    seen = {name: initial.facts for name, initial in gathered.items()}
    cluster = keep_versions(
        cluster, connections, seen, emit, fresh={*wiped, *request.including}, repairs=request.repairs
    )
    staying = {name: one for name, one in connections.items() if name not in wiped}
    require_immutable_unchanged(cluster, {name: seen[name] for name in staying})
    changing, left = {name: staying[name] for name in wanted if name in staying}, {n: gathered[n] for n in staying}
    build_plan(cluster, changing, left, request.playbook, request.directory, emit, pki=request.pki, peers=staying)
    if bare := [name for name in wanted if name in wiped]:
        architectures = {name: architecture_of(name, facts[Identity()].arch) for name, facts in seen.items()}
        fetch_for_bare_hosts(InstalledArtifacts(cluster, connections, architectures, emit), seen, bare)


def check_and_plan(
    cluster: Cluster, connections: Mapping[str, Connection], request: PlaybookRequest, emit: Sink
) -> PlanContext:
    """Gather all facts for a run and build its plan. Raises PreflightFailed if the run must not start."""

    def extra_facts(host: Host) -> Sequence[Fact[Any]]:
        return (*data_path_facts(cluster, host), *ingress_facts(cluster, host))

    wanted = {host.name for host in apply_limit(cluster, request.limit)}
    gathered = gather_and_preflight(cluster, connections, wanted, emit, extra_facts, request.assume)
    seen = {name: initial.facts for name, initial in gathered.items()}
    require_in_service(seen, wanted - {*request.including})
    cluster = keep_versions(cluster, connections, seen, emit, fresh=request.including, repairs=request.repairs)
    require_immutable_unchanged(cluster, seen)
    report_former_settings(cluster, seen, emit)
    components = {name for phase in request.playbook.phases for name in phase.components}
    if "kubelet" in components and not wanted.issuperset(host.name for host in cluster.control_planes):
        require_dns_moved(cluster, seen)
    if "kube-apiserver" in components:
        require_unused_issuers(cluster, connections, seen)
    joining, leaving = frozenset[str](), NOBODY_LEAVING
    if "etcd" in components:
        require_same_cluster(cluster, seen)
        require_known_members(cluster, seen, emit)
        require_clearable_alarms(cluster, connections, seen)
        leaving = leaving_members(cluster, seen, wanted)
        joining = joining_hosts(cluster, seen, wanted, partial(read_reachable, cluster))
    elif "kube-apiserver" in components:
        require_no_move(cluster, seen)
    changing = {name: connection for name, connection in connections.items() if name in wanted}
    api = next(filter(None, (facts.get(NODES, None) for facts in seen.values())), None)
    faults = data_path_faults(cluster, seen, api.nodes if api else None)
    plan_ctx = build_plan(
        cluster,
        changing,
        gathered,
        request.playbook,
        request.directory,
        emit,
        pki=request.pki,
        faults=faults,
        extra_steps=request.extra_steps,
        joining=joining,
        leaving=leaving,
        peers=connections,
    )
    require_quorum_on_restart(cluster, seen, plan_ctx.plan)
    require_quorum_without_away(cluster, plan_ctx.plan, [one.host for one in newest_record(seen.values()).hosts])
    warn_of_node_ports(cluster, connections, seen, emit)
    warn_of_ingresses(cluster, seen, emit)
    warn_of_failed_lists(plan_ctx.seen, emit)
    require_updated_controllers(cluster, seen, plan_ctx.plan)
    return replace(plan_ctx, plan=with_readmissions(cluster, connections, seen, plan_ctx.plan))
