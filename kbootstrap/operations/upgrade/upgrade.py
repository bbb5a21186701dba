"""`upgrade`: move to another Kubernetes version one host at a time, while probes record every request."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.etcd.leaving import require_no_move
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.deprecations import DeprecatedRequest, DeprecatedRequests
from kbootstrap.grouping import named
from kbootstrap.guards.drain_checks import DRAINED, Evictions, drained_nodes, plan_batches
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy import minors, skew
from kbootstrap.model.sections.addons import incompatible_addons
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.edit import text_with_version
from kbootstrap.operations.runner.converge import gather_and_preflight
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.upgrade.flags import flag_trials
from kbootstrap.operations.upgrade.gates import rollout_stage
from kbootstrap.operations.upgrade.target import default_target, request_for, reverts, unfinished_path
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.planner import PlanContext, build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.transitions.immutable import require_immutable_unchanged
from kbootstrap.planning.transitions.services import require_dns_moved
from kbootstrap.planning.versions import (
    Stage,
    UpgradePath,
    absent_versions,
    installed_versions,
    kubelet_versions,
    require_etcd_upgrade_path,
    rollout_stages,
    upgrade_path,
)
from kbootstrap.probes.cluster.paced import probe_paced
from kbootstrap.probes.cluster.pod import PodPace
from kbootstrap.probes.cluster.probing import ProbeSettings
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.spec import RATE
from kbootstrap.records.maintenance import require_in_service
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

DRAIN_GUARDS = frozenset({DRAINED, "out-of-balancers"})
"""The guards that `--no-drain` skips."""

NO_DRAIN_WARNING = (
    "Kubernetes does not support changing the kubelet's minor version on a node with pods (version skew policy):"
    " omit --no-drain to evict them first"
)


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
    is_new: bool = True
    """False for a rollback and for the rest of an earlier upgrade, which may be what repairs the cluster."""

    @property
    def left_behind(self) -> str:
        """A list of the hosts that keep another version, such as "w2 (1.36.4)"; empty if there are none."""
        return named([f"{name} ({version})" for name, version in self.skipped.items() if version])


@dataclass(slots=True)
class Upgrade:
    """Upgrades or downgrades Kubernetes. The other attributes are results, which a failed run has too."""

    options: UpgradeOptions
    rollout: Rollout = field(init=False)
    run_id: str = ""
    recording: Recording | None = None
    """What the probes observed, if they ran."""
    is_applied: bool = False
    snapshot: str = ""
    """The name of the snapshots from before the upgrade, once that has begun."""

    @property
    def request(self) -> Request:
        return Request(Kind.UPGRADE)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(self.options.limit)

    def propose(self, run: Run) -> Proposal:
        unreachable = {host.name for host in run.cluster.hosts if not host.is_only_worker} - run.connections.keys()
        run.cluster = replace(run.cluster, away=run.cluster.away | unreachable)
        self.rollout, plan_ctx, target = _plan(run, self.options)
        path, begun = self.rollout.route, unfinished_path(run)
        self.run_id, run.request = run.owner.run, request_for(run, path)
        run.skipped_guards = frozenset() if self.options.drain else DRAIN_GUARDS
        turns_back = path.is_downgrade and not (begun and begun.target == path.target)
        not_reverted = [one for one in run.unfinished if not reverts(path, one)]
        stage = rollout_stage(run, target, plan_ctx, not_reverted)
        drains = drained_nodes(stage.plan) if self.options.drain else []
        prompt = Prompt.ON_TERMINAL if turns_back and self.rollout.stages else Prompt.NONE
        return Proposal([stage], prompt, drains, lambda: self._measuring(run, target, drains), health=target)

    @contextmanager
    def _measuring(self, run: Run, target: Cluster, drains: Sequence[Collection[str]]) -> Iterator[None]:
        """Probe the cluster during the block. Only a new upgrade is refused if the probes cannot start."""
        emit, settings = run.emit, ProbeSettings(rate=self.options.rate or RATE, drains=drains, pod=PodPace())
        with ExitStack() as probes:
            try:
                if self.options.probes and self.rollout.plan.changes:
                    self.recording = probes.enter_context(probe_paced(target, run.connections, emit, settings))
                    run.emit = self.recording.watch(emit)
            except KbootstrapError as error:
                if self.rollout.is_new:
                    unmeasured = Advice("{} upgrades without measuring", (*run.request.arguments, "--no-probes"))
                    error.hint = (error.hint or "the probes cannot start") + "; " + unmeasured
                    raise
                emit(Note(f"the impact on clients is not measured: {error}", level="warning"))
            if self.rollout.route.origin < target.kubernetes and (self.rollout.is_new or unfinished_path(run)):
                self.snapshot = f"before-{target.kubernetes}"
            yield
            run.emit, self.is_applied = emit, True


def _plan(run: Run, options: UpgradeOptions) -> tuple[Rollout, PlanContext, Cluster]:
    """Return the rollout, its plan, and the cluster after it. Raises an error if the upgrade is not allowed."""
    cluster, connections, changing, emit = run.cluster, run.connections, run.targets, run.emit
    gathered = gather_and_preflight(cluster, connections, changing, emit)
    seen = {name: initial.facts for name, initial in gathered.items()}
    require_etcd_upgrade_path(Version.parse(release_of(cluster).etcd), seen, cluster.away_members)
    require_in_service(seen, changing)
    require_immutable_unchanged(cluster, seen)
    require_dns_moved(cluster, seen)
    require_no_move(cluster, seen)
    versions = installed_versions(seen)
    known = [Version.parse(release.newest) for release in load_catalogue().releases.values()]
    path = upgrade_path(versions, options.target or default_target(run, versions, rollback=options.rollback), known)
    is_new = not unfinished_path(run) and all(one < path.target for one in skew.control_plane_versions(versions))
    _require_compatible_addons(cluster, path.target)
    _require_no_removed_apis(cluster, connections, path, options, emit)
    if not options.drain and path.origin.series != path.target.series:
        emit(Note(NO_DRAIN_WARNING, level="warning"))
    target = replace(cluster, kubernetes=path.target, inventory=text_with_version(cluster.inventory, path.target))
    playbook = builtin_playbook(path.playbook)
    plan_ctx = build_plan(
        target, changing, gathered, playbook, Path(), emit, extra_steps=flag_trials, peers=connections
    )
    if path.target != cluster.kubernetes and minors.is_next_minor(path.target, load_catalogue().releases):
        emit(Note(minors.UNTESTED.format(version=path.target), level="warning"))
    versions = {**versions, **_absent_versions(run, seen, path)}
    skipped = {
        host.name: min({*versions.get(host.name, {}).values()} - {path.target}, default=None)
        for host in cluster.hosts
        if host.name not in changing
    }
    stages = tuple(rollout_stages(versions, plan_batches(plan_ctx.plan), path.target))
    rollout = Rollout(path, plan_ctx.plan, stages, skipped=skipped, is_new=is_new)
    _require_skew(run, rollout)
    return rollout, plan_ctx, target


def _absent_versions(run: Run, seen: Mapping[str, Facts], path: UpgradePath) -> skew.Installed:
    """Return what the nodes without a connection run.

    Raises PreflightFailed if the API cannot tell, unless the run ends an upgrade, which may have stopped the API.
    """
    absent = [node.name for node in run.cluster.nodes if node.name not in seen]
    if not absent:
        return {}
    reported = kubelet_versions(api_nodes(run.cluster, seen))
    if not reported:
        unknown = f"cannot tell which version runs on {', '.join(absent)}: the API lists no nodes"
        begun = unfinished_path(run)
        if not (begun and path.target in (begun.origin, begun.target)):
            hint = Advice("{} shows what is wrong with the API", "status")
            raise PreflightFailed(f"{unknown}; nothing was changed", hint=hint, code="version-unknown")
        run.emit(Note(unknown, level="warning"))
    kubelets = {name: reported[name] for name in absent if name in reported}
    return absent_versions(run.cluster, kubelets, run.maintenance)


def _require_compatible_addons(cluster: Cluster, target: Version) -> None:
    """Raise PreflightFailed, listing the add-ons that do not support the target version."""
    problems = [
        Problem(f"{name} needs Kubernetes {supported}", hint=Advice("remove it from `addons`, and run {}", "up"))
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
    port = cluster.apiserver_port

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


def _require_skew(run: Run, rollout: Rollout) -> None:
    """Raise PreflightFailed unless the version skew policy holds after every batch."""
    problems: dict[str, Problem] = {}
    for stage in rollout.stages:
        for violation in stage.violations:
            problems.setdefault(violation, Problem(f"after {stage.phase} on {', '.join(stage.hosts)}: {violation}"))
    if problems:
        raise PreflightFailed(
            f"moving to {rollout.route.target} would violate the version skew policy; nothing was changed",
            [*problems.values()],
            hint=f"the run skips {rollout.left_behind}: " + _inclusion(run, rollout) if rollout.left_behind else None,
            code="version-skew",
        )


def _inclusion(run: Run, rollout: Rollout) -> Advice:
    """Return how to include the hosts that a rollout leaves behind."""
    behind = [name for name, version in rollout.skipped.items() if version]
    if lost := [name for name in behind if name in run.unreachable and name not in run.maintenance]:
        return "fix access; if lost permanently: " + lost_host_advice(run.cluster, lost)
    if drained := [name for name in behind if name in run.maintenance]:
        return Advice("first run {}", ("node", "resume", drained[0]))
    return Advice("{} includes all hosts", f"upgrade --to {rollout.route.target}")
