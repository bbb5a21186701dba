"""`upgrade`: move to another Kubernetes version one host at a time, while probes record every request."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.engine.journal import parse_entries
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import InvalidInput, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LastLines
from kbootstrap.facts.kubernetes.deprecations import DeprecatedRequest, DeprecatedRequests
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy import minors, skew
from kbootstrap.model.sections.addons import incompatible_addons
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.edit import text_with_version
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.spec import RATE
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import execute_plan, locked_run, require_initial_checks
from kbootstrap.workflows.converge.away import (
    Targets,
    connect_in_service,
    require_in_service,
    require_quorum_without_away,
)
from kbootstrap.workflows.converge.converge import gather_and_preflight
from kbootstrap.workflows.converge.dry_run import require_unlocked
from kbootstrap.workflows.converge.etcd_move import require_no_move
from kbootstrap.workflows.converge.immutable import require_immutable_unchanged
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.converge.service_cidr import require_dns_moved
from kbootstrap.workflows.converge.unknown_hosts import api_nodes
from kbootstrap.workflows.converge.versions import (
    Stage,
    UpgradePath,
    absent_versions,
    installed_versions,
    kubelet_versions,
    previous_version,
    rollout_stages,
    upgrade_path,
)
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.guards.drain_checks import (
    DRAINED,
    Drains,
    Evictions,
    drained_nodes,
    list_evictions,
    plan_batches,
    require_drains,
    warn_of_drain_blockers,
)
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.planning.planner import PlanContext, build_plan
from kbootstrap.workflows.probing.paced import probe_paced
from kbootstrap.workflows.probing.probing import ProbeSettings

DRAIN_GUARDS = frozenset({DRAINED, "out-of-balancers"})
"""The guards that `--no-drain` skips."""

NO_DRAIN_WARNING = (
    "Kubernetes does not support changing the kubelet's minor version on a node with pods (version skew policy):"
    " omit --no-drain to evict them first"
)

_JOURNAL = LastLines(HOST_JOURNAL, 200)


@dataclass(frozen=True, slots=True)
class UpgradeOptions:
    """Upgrade options. `target` defaults to the inventory's version, or with `rollback` to the previous version."""

    target: Version | None = None
    rollback: bool = False
    drain: bool = True
    probes: bool = True
    """Whether to measure the impact on clients."""
    rate: float | None = None
    """Requests per second of each probe; None for as many as the hosts can sustain."""
    allowed: AllowedLosses = NO_LOSSES
    """What drains may delete permanently."""
    accept_removed_apis: bool = False
    """Whether to continue even if clients use API versions that the target version removes."""
    limit: tuple[str, ...] = ()
    """The hosts to upgrade, as `--limit` selects them; empty means all."""


@dataclass(frozen=True, slots=True)
class Rollout:
    """A planned upgrade: its origin and target versions, its plan, and the versions after each batch of hosts."""

    route: UpgradePath
    plan: Plan
    stages: tuple[Stage, ...]
    evictions: Evictions = field(default_factory=dict)
    """Filled in by dry runs only."""
    skipped: Mapping[str, Version | None] = field(default_factory=dict)
    """The hosts that are excluded or in maintenance, each with the version that it keeps if that is not the target."""

    @property
    def left_behind(self) -> str:
        """A list of the hosts that keep another version, such as "w2 (1.36.4)"; empty if there are none."""
        return named([f"{name} ({version})" for name, version in self.skipped.items() if version])


@dataclass(frozen=True, slots=True)
class UpgradeResult:
    """The result of an upgrade: what the probes observed (None without probes), and the failure, if any."""

    run: str
    rollout: Rollout
    observation: Observation | None = None
    failure: KbootstrapError | None = None


def plan_upgrade(cluster: Cluster, options: UpgradeOptions, emit: Sink, *, strict: bool = False) -> Rollout:
    """Plan an upgrade without changing the hosts. Raises an error if the upgrade is not allowed.

    With `strict`, also raise for temporary obstacles: another run, blocked drains, failing health checks.
    """
    with connect_in_service(cluster, options.limit, emit) as hosts:
        connections = hosts.connections
        if strict:
            require_unlocked(connections)
        rollout, _, target = _prepare(hosts, options, emit)
        drains = _drains(rollout, options)
        (require_drains if strict else warn_of_drain_blockers)(cluster, connections, drains, emit)
        if strict:
            require_initial_checks(target, connections, rollout.plan)
        return replace(rollout, evictions=list_evictions(cluster, connections, drains))


def upgrade(cluster: Cluster, options: UpgradeOptions, emit: Sink) -> UpgradeResult:
    """Run the upgrade. A rollout failure is returned in the result, with what the probes observed until then.

    Raises an error, before changing anything, if the upgrade is not allowed. Running it again resumes it.
    """
    owner = new_owner("upgrade")
    with (
        connect_in_service(cluster, options.limit, emit) as hosts,
        locked_run(cluster, hosts.connections, owner, emit) as run,
    ):
        connections = hosts.connections
        rollout, plan_ctx, target = _prepare(hosts, options, run.emit)
        drains = _drains(rollout, options)
        require_drains(cluster, connections, drains, run.emit)
        run.owner, run.allowed = replace(owner, command=rollout.route.command), options.allowed
        run.skipped_guards = frozenset() if options.drain else DRAIN_GUARDS
        if not (options.probes and rollout.plan.changes):
            return UpgradeResult(owner.run, replace(rollout, plan=execute_plan(target, connections, plan_ctx, run)))
        failure: KbootstrapError | None = None
        settings = ProbeSettings(rate=options.rate or RATE, drains=drains.nodes)
        with probe_paced(target, connections, run.emit, settings) as recording:
            try:
                watched = replace(run, emit=recording.watch(run.emit))
                rollout = replace(rollout, plan=execute_plan(target, connections, plan_ctx, watched))
            except KbootstrapError as error:
                failure = error
        return UpgradeResult(owner.run, rollout, recording.observation(), failure)


def _drains(rollout: Rollout, options: UpgradeOptions) -> Drains:
    return Drains(drained_nodes(rollout.plan) if options.drain else (), options.allowed)


def _prepare(hosts: Targets, options: UpgradeOptions, emit: Sink) -> tuple[Rollout, PlanContext, Cluster]:
    connections = hosts.connections
    unreachable = {host.name for host in hosts.cluster.hosts if not host.is_only_worker} - connections.keys()
    cluster = replace(hosts.cluster, away=hosts.cluster.away | unreachable)
    changing = {host.name: connections[host.name] for host in apply_limit(cluster, hosts.limit)}
    looks = gather_and_preflight(cluster, connections, changing, emit)
    seen = {name: look.facts for name, look in looks.items()}
    require_in_service(seen, changing)
    require_immutable_unchanged(cluster, seen)
    require_dns_moved(cluster, seen)
    require_no_move(cluster, seen)
    versions = installed_versions(seen)
    known = [Version.parse(release.newest) for release in load_catalogue().releases.values()]
    path = upgrade_path(versions, _target(cluster, connections, options, versions), known)
    _require_compatible_addons(cluster, path.target)
    _require_no_removed_apis(cluster, connections, path, options, emit)
    if not options.drain and path.origin.series != path.target.series:
        emit(Note(NO_DRAIN_WARNING, level="warning"))
    target = replace(cluster, kubernetes=path.target, inventory=text_with_version(cluster.inventory, path.target))
    plan_ctx = build_plan(target, changing, looks, builtin_playbook(path.playbook), Path(), emit, peers=connections)
    if path.target != cluster.kubernetes and minors.is_next_minor(path.target, load_catalogue().releases):
        emit(Note(minors.UNTESTED.format(version=path.target), level="warning"))
    versions = {**versions, **_absent_versions(hosts, seen)}
    skipped = {
        host.name: min({*versions.get(host.name, {}).values()} - {path.target}, default=None)
        for host in cluster.hosts
        if host.name not in changing
    }
    stages = tuple(rollout_stages(versions, plan_batches(plan_ctx.plan), path.target))
    rollout = Rollout(path, plan_ctx.plan, stages, skipped=skipped)
    _require_skew(rollout)
    require_quorum_without_away(cluster, rollout.plan)
    return rollout, plan_ctx, target


def _absent_versions(hosts: Targets, seen: Mapping[str, Facts]) -> skew.Installed:
    """Return what the nodes without a connection run. Raises PreflightFailed if the API cannot tell."""
    absent = [node.name for node in hosts.cluster.nodes if node.name not in seen]
    if not absent:
        return {}
    reported = kubelet_versions(api_nodes(hosts.cluster, seen))
    if not reported:
        raise PreflightFailed(
            f"cannot tell which version runs on {', '.join(absent)}: the API lists no nodes; nothing was changed",
            hint="`kbootstrap status` shows what is wrong with the API",
        )
    kubelets = {name: reported[name] for name in absent if name in reported}
    return absent_versions(hosts.cluster, kubelets, hosts.maintenance)


def _target(
    cluster: Cluster, connections: Mapping[str, Connection], options: UpgradeOptions, versions: skew.Installed
) -> Version:
    if not options.rollback:
        newest = skew.newest(versions)
        if options.target is None and newest is not None and cluster.kubernetes < newest:
            raise InvalidInput(
                f"the inventory specifies Kubernetes {cluster.kubernetes}, but hosts already run {newest}",
                hint=f"to roll back, use `upgrade --to {cluster.kubernetes}` or `--rollback`",
            )
        return options.target or cluster.kubernetes
    journals = on_all(connections, lambda _name, connection: read_facts(connection, (_JOURNAL,))[_JOURNAL])
    entries = [entry for text in journals.values() for entry in parse_entries(text)]
    return previous_version(versions, entries)


def _require_compatible_addons(cluster: Cluster, target: Version) -> None:
    """Raise PreflightFailed, listing the add-ons that do not support the target version."""
    problems = [
        Problem(f"{name} needs Kubernetes {supported}", hint="remove it from `addons`, and run `kbootstrap up`")
        for name, supported in incompatible_addons(cluster.settings.addons, target)
    ]
    if problems:
        raise PreflightFailed(f"add-ons do not run on Kubernetes {target}; nothing was changed", problems)


def _require_no_removed_apis(
    cluster: Cluster, connections: Mapping[str, Connection], path: UpgradePath, options: UpgradeOptions, emit: Sink
) -> None:
    """Raise PreflightFailed if an API server has counted requests for API versions that the target removes."""
    if path.is_downgrade:
        return
    port = cluster.settings.endpoint.port

    def read_requests(name: str, connection: Connection) -> tuple[DeprecatedRequest, ...]:
        fact = DeprecatedRequests(kubectl(f"--server=https://{cluster.host(name).address}:{port}"))
        return read_facts(connection, (fact,))[fact]

    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    requests = {request for of_host in on_all(hosts, read_requests).values() for request in of_host}
    in_use = [str(request) for request in sorted(requests) if _is_removed(request.removed, path.target)]
    if in_use and not options.accept_removed_apis:
        raise PreflightFailed(
            f"API versions that Kubernetes {path.target} no longer has are in use; nothing was changed",
            [Problem(request) for request in in_use],
            hint="the audit log shows which clients use them; --accept-removed-apis continues anyway",
        )
    if in_use:
        emit(Note(f"in use, but removed in {path.target}: {', '.join(in_use)}", level="warning"))


def _is_removed(removed: str, target: Version) -> bool:
    major, _, minor = removed.partition(".")
    return (int(major), int(minor)) <= (target.major, target.minor)


def _require_skew(rollout: Rollout) -> None:
    """Raise PreflightFailed unless the version skew policy holds after every batch."""
    problems: dict[str, Problem] = {}
    for stage in rollout.stages:
        for violation in stage.violations:
            problems.setdefault(violation, Problem(f"after {stage.phase} on {', '.join(stage.hosts)}: {violation}"))
    if problems:
        raise PreflightFailed(
            f"moving to {rollout.route.target} would violate the version skew policy; nothing was changed",
            [*problems.values()],
            hint=f"the run skips {rollout.left_behind}: include what the policy needs, after `kbootstrap node resume`"
            " for a host in maintenance, or `node replace` for a lost one"
            if rollout.left_behind
            else None,
        )
