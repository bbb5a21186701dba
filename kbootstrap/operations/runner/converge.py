"""Plan a playbook for a running cluster: read the hosts, make all checks, and build the plan."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from kbootstrap.components.cluster import volume_default
from kbootstrap.components.etcd.bootstrap import JOIN_FACTS
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.components.etcd.unknown_hosts import NODES
from kbootstrap.components.node.data_path import data_path_facts, data_path_faults
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE
from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.preflight.checks import preflight_facts, require_preflight
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.runner.preconditions import Prospect, require_preconditions
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import apply_late_plan
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.artifacts import architecture_of
from kbootstrap.planning.component import ExtraSteps, Scope, no_extra_steps
from kbootstrap.planning.initial_facts import facts_of, gather_initial_facts
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.planning.mixed_versions import keep_versions
from kbootstrap.planning.planner import PlanContext, amend_plan, build_plan, check_components
from kbootstrap.planning.supply import delivery_facts, fetch_for_bare_hosts
from kbootstrap.planning.transitions.former_settings import report_former_settings
from kbootstrap.planning.transitions.forwarding import forwarding_facts, warn_of_new_forwarding
from kbootstrap.planning.transitions.immutable import immutable_facts, require_immutable_unchanged
from kbootstrap.planning.transitions.ingresses import ingress_facts, warn_of_ingresses
from kbootstrap.planning.transitions.pod_network import require_updated_controllers
from kbootstrap.planning.transitions.services import warn_of_node_ports, with_owners
from kbootstrap.planning.versions import ETCD_VERSION, VERSIONS
from kbootstrap.records.maintenance import require_in_service
from kbootstrap.records.unfinished import operation_facts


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
    is_complete: bool = False
    """See `Scope.is_complete`."""


def check_and_plan(run: Run, request: PlaybookRequest) -> PlanContext:
    """Gather all facts for a playbook and build its plan. Raises PreflightFailed if it must not be applied.

    It also makes the checks that the plan's effects on etcd select, since trial and late plans never reach the runner.
    """
    cluster, connections, emit = run.cluster, run.connections, run.emit
    wanted = {host.name for host in apply_limit(cluster, request.limit)}

    def more(host: Host) -> Iterator[Fact[Any]]:
        for subject in (data_path_facts, ingress_facts, forwarding_facts):
            yield from subject(cluster, host)
        yield from delivery_facts(cluster, host) if host.name in wanted else ()

    facts = gather_and_preflight(run, wanted, more, request.assume)
    require_changeable(cluster, facts, wanted - {*request.including})
    cluster = keep_versions(cluster, connections, facts, emit, fresh=request.including, repairs=request.repairs)
    report_former_settings(cluster, facts, emit)
    if announcement := volume_default.announcement(cluster, facts):
        emit(Note(announcement))
    api = next(filter(None, (of_host.get(NODES, None) for of_host in facts.values())), None)
    scope = Scope(
        cluster,
        connections,
        facts,
        request.playbook,
        emit,
        only=wanted,
        directory=request.directory,
        pki=request.pki,
        extra_steps=request.extra_steps,
        is_complete=request.is_complete,
        faults=data_path_faults(cluster, facts, api.nodes if api else None),
    )
    plan_ctx = build_plan(check_components(scope))
    require_preconditions(Prospect(run, plan_ctx.plan, facts=facts))
    warn_of_node_ports(cluster, connections, facts, emit)
    warn_of_ingresses(cluster, facts, emit)
    warn_of_new_forwarding(cluster, facts, emit)
    warn_of_failed_lists(plan_ctx.seen, emit)
    require_updated_controllers(cluster, facts, plan_ctx.plan)
    return replace(plan_ctx, plan=amend_plan(scope, plan_ctx.plan))


def require_changeable(cluster: Cluster, facts: Mapping[str, Facts], hosts: Collection[str]) -> None:
    """Make the checks that precede a plan: `hosts` are in service, and no immutable setting has changed."""
    require_in_service(facts, hosts)
    require_immutable_unchanged(cluster, facts)


def converge_now(run: Run, request: PlaybookRequest) -> Plan:
    """Plan and apply a playbook in the middle of a run."""
    return apply_late_plan(run, run.cluster, check_and_plan(run, request))


def gather_and_preflight(
    run: Run,
    wanted: Collection[str],
    more: Callable[[Host], Iterable[Fact[Any]]] = lambda _host: (),
    assume: Callable[[str, Facts], Facts] = lambda _host, facts: facts,
) -> dict[str, Facts]:
    """Return the initial facts of all connected hosts, after preflight. `more` returns extra facts to read from a host.

    Raises PreflightFailed if a host in `wanted` fails preflight.
    """
    cluster = run.cluster
    common: tuple[Fact[Any], ...] = (VERSIONS, ETCD_VERSION, MAINTENANCE, *JOIN_FACTS)
    facts = {
        host.name: (
            *preflight_facts(cluster, host),
            *immutable_facts(cluster, host),
            *operation_facts(host),
            *common,
            *more(host),
        )
        for host in map(cluster.host, run.connections)
    }
    gathered = gather_initial_facts(cluster, run.connections, facts)
    gathered = {name: replace(initial, facts=assume(name, initial.facts)) for name, initial in gathered.items()}
    require_preflight(cluster, {name: initial for name, initial in gathered.items() if name in wanted}, run.emit)
    return {name: with_owners(run.connections[name], facts) for name, facts in facts_of(gathered).items()}


def check_ahead(run: Run, request: PlaybookRequest, wiped: Collection[str]) -> None:
    """Make the checks of a later `check_and_plan` that do not depend on etcd's members, and fetch its artifacts.

    The run's cluster is the one after its earlier stages, which reset the `wiped` hosts.
    """
    connections, emit = run.connections, run.emit
    wanted = [host.name for host in apply_limit(run.cluster, request.limit) if host.name in connections]
    facts = gather_and_preflight(run, wanted, assume=request.assume)
    fresh = {*wiped, *request.including}
    cluster = keep_versions(run.cluster, connections, facts, emit, fresh=fresh, repairs=request.repairs)
    staying = run.without(wiped).connections
    left = {name: facts[name] for name in staying}
    require_immutable_unchanged(cluster, left)
    build_plan(
        Scope(
            cluster, staying, left, request.playbook, emit, only={*wanted}, directory=request.directory, pki=request.pki
        )
    )
    if bare := [name for name in wanted if name in wiped]:
        architectures = {name: architecture_of(name, of_host[Identity()].arch) for name, of_host in facts.items()}
        fetch_for_bare_hosts(InstalledArtifacts(cluster, connections, architectures, emit), facts, bare)


def warn_of_failed_lists(facts: Mapping[str, Facts], emit: Sink) -> None:
    """Warn about the lists that no host could read. The run goes on, because it may be what repairs the API."""
    if not any(facts.get(HAS_DATA, False) for facts in facts.values()):
        return
    lists = [(fact.subject, facts[fact]) for facts in facts.values() for fact in facts if isinstance(fact, ApiList)]
    if failed := {subject for subject, _ in lists} - {subject for subject, value in lists if value is not None}:
        text = (
            f"the API did not list {', '.join(sorted(failed))}, so the plan may be incomplete: for example, it keeps"
            " what was removed from the inventory. Run the command again when the API responds"
        )
        emit(Note(text, level="warning"))
