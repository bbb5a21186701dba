"""Gather facts from the hosts (identity, keys, differences from the desired state) and build a plan."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache, partial
from itertools import chain
from pathlib import Path
from types import MappingProxyType
from typing import Any

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.components.binaries import CRANE, HELM
from kbootstrap.components.catalogue import COMPONENTS
from kbootstrap.components.cluster import addon_files
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.context import HostContext
from kbootstrap.components.node import cni_plugins, reservations
from kbootstrap.components.node.markers import KUBEADM_DEFAULTS, MARKERS, has_fast_failover, markers_of
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.engine.plan import HostSteps, Plan, follow_up_facts, host_steps, make_plan, needed_facts
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.selectors import is_selected
from kbootstrap.errors import ArtifactError, CommandFailed, InvalidInput, UnusableFiles
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.pki import gather_pki, key_files
from kbootstrap.facts.kubernetes.releases import RELEASES, known_releases
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.facts.system.identity import Identity
from kbootstrap.hosts.leaders import leaders_last
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.policy.membership import NOBODY_LEAVING, Leaving
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.keys import type_of
from kbootstrap.pki.recover import PKI_PATHS
from kbootstrap.pki.rotation_record import Key
from kbootstrap.pki.supplied import unused_cas, with_supplied_cas
from kbootstrap.planning.artifacts import TEST_IMAGE, ClusterArtifacts, addon_secrets, architecture_of, release_of
from kbootstrap.planning.charts import ChartPlanner, addon_images, needs_helm
from kbootstrap.planning.dns_port import dns_port
from kbootstrap.planning.helm import Helm, local_helm
from kbootstrap.planning.initial_facts import InitialFacts
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.planning.kms import check_kms
from kbootstrap.planning.local_files import APPLICATIONS, InstalledCopies, host_phases, require_files
from kbootstrap.planning.manifests import load_user_objects
from kbootstrap.planning.order import batch_groups, in_recorded_order, with_batch_settings
from kbootstrap.planning.registry_images import user_images
from kbootstrap.planning.space import require_space
from kbootstrap.planning.supply import cache_test_image, fetch_cluster_artifacts
from kbootstrap.planning.user_steps import to_step
from kbootstrap.steps.fault import RepairableProblem, with_repairs
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all_streamed


@dataclass(frozen=True, slots=True)
class PlanContext:
    """A plan and the inputs it was built from."""

    contexts: Mapping[str, HostContext]
    plan: Plan
    artifacts: ClusterArtifacts
    steps: Mapping[str, HostSteps] = field(default_factory=dict, repr=False)
    seen: Mapping[str, Facts] = field(default_factory=dict, repr=False)
    """All facts read from each host."""
    skipped: InvalidInput | None = None
    """Why a part of the inventory is not in the plan, and stays as it is on the cluster."""


INVENTORY_OBJECTS = "inventory-objects"
"""The component that applies the user's objects."""
CHARTS = "charts"
"""The component that installs Helm releases."""
POD_NETWORK = "pod-network"
"""The component that installs the chart or manifests of the pod network."""
REGISTRY_IMAGES = "registry-images"
"""The component that publishes the images of manifests and charts, if the control machine has them."""
NODE_IMAGES = "images"
"""The component that imports images on the nodes."""
COREDNS = "coredns"
VERSION_PLAYBOOKS = frozenset({"upgrade", "downgrade"})
"""The playbooks that change the Kubernetes version."""
REUSED_FACTS: tuple[Fact[Any], ...] = (InstalledPackages(), Resolver(), *cni_plugins.FACTS)
"""The facts that both rounds of fact gathering need and that cannot change between them."""

ExtraSteps = Callable[[Phase, HostContext], Sequence[Step]]
"""A callback that returns a phase's extra steps for a host, beyond its components and the playbook."""


def no_extra_steps(_phase: Phase, _ctx: HostContext) -> Sequence[Step]:
    """The default for ExtraSteps."""
    return ()


def build_plan(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    gathered: Mapping[str, InitialFacts],
    playbook: Playbook,
    directory: Path,
    emit: Sink,
    *,
    pki: Pki | None = None,
    faults: Mapping[str, Sequence[RepairableProblem]] = MappingProxyType({}),
    extra_steps: ExtraSteps = no_extra_steps,
    joining: frozenset[str] = frozenset(),
    leaving: Leaving = NOBODY_LEAVING,
    peers: Mapping[str, Connection] = MappingProxyType({}),
) -> PlanContext:
    """Build the plan for the connected hosts from their `gathered` facts. `directory` holds the playbook's files.

    `gathered` may cover more hosts; artifacts may be copied from those in `peers`. `pki` overrides the hosts' keys.
    `joining` are the hosts that join an existing etcd cluster, and `leaving` those that have lost the etcd role. The
    plan repairs the `faults` of each host.

    Keys are generated only for a new cluster: raises PkiUnusable rather than replacing keys that a cluster may need.
    Fetches the artifacts first, which may take a long time on the first run.

    In an existing cluster, what depends on a broken local file is left as it is: see `PlanContext.skipped`.
    """
    components = {name for phase in playbook.phases for name in phase.components}
    _require_pod_network(cluster, playbook, components)
    require_files(cluster, "certificates")
    plan = partial(
        _build_plan, cluster, connections, gathered, directory, emit, pki, faults, extra_steps, joining, leaving, peers
    )

    def is_new() -> bool:
        return not (pki or gather_pki(cluster, {name: one.facts for name, one in gathered.items()}, datetime.now(UTC)))

    unusable = UnusableFiles(cluster.unusable_in()) if cluster.unusable else None
    if unusable and is_new():
        raise unusable
    try:
        return replace(plan(playbook), skipped=unusable)
    except InvalidInput as error:
        if APPLICATIONS.isdisjoint(components) or playbook.name in VERSION_PLAYBOOKS or is_new():
            raise
        plan_ctx = plan(host_phases(playbook, cluster))
        cause = "; ".join(problem.message for problem in error.problems) or error.message
        emit(Note(f"add-ons, charts and manifests stay as they are in the cluster: {cause}", level="warning"))
        return replace(plan_ctx, skipped=error)


def _build_plan(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    gathered: Mapping[str, InitialFacts],
    directory: Path,
    emit: Sink,
    pki: Pki | None,
    faults: Mapping[str, Sequence[RepairableProblem]],
    extra_steps: ExtraSteps,
    joining: frozenset[str],
    leaving: Leaving,
    peers: Mapping[str, Connection],
    playbook: Playbook,
) -> PlanContext:
    now = datetime.now(UTC)
    limit = frozenset(connections) if len(connections) < len(cluster.hosts) else None
    facts = {name: initial.facts for name, initial in gathered.items()}
    cluster, playbook = in_recorded_order(cluster, facts), with_batch_settings(playbook, cluster.settings.upgrades)
    existing = pki or gather_pki(cluster, facts, now)
    markers = markers_of(cluster, facts) if existing else MARKERS
    is_fast = has_fast_failover(cluster, markers)
    pki = with_supplied_cas(pki, cluster) if pki else _cluster_pki(cluster, facts, existing, now, emit)
    has_images = cluster.settings.registry.on and cluster.settings.artifacts.source == "cache"
    components = {name for phase in playbook.phases for name in phase.components}
    if components & APPLICATIONS and any(map(cluster.unusable_in, ("addons", "charts", "manifests"))):
        require_files(cluster)
    secrets = addon_secrets(cluster) if components & APPLICATIONS else {}
    manifests = load_user_objects(cluster, default_cache(), emit) if INVENTORY_OBJECTS in components else {}
    helm = cache(partial(local_helm, cluster, emit))
    has_charts = CHARTS in components and needs_helm(cluster, facts)
    planning = _chart_planner(cluster, facts, connections, helm, playbook, is_fast) if has_charts else None
    charts = planning.steps() if planning else ()
    chart_images = _chart_images(cluster, helm, emit) if NODE_IMAGES in components else None
    reachable = {**peers, **connections}
    architectures = {name: architecture_of(name, facts[name][Identity()].arch) for name in reachable}
    installed = InstalledArtifacts(cluster, reachable, architectures, emit)
    tools = [*([HELM] if charts else []), *([CRANE] if has_images and REGISTRY_IMAGES in components else [])]
    # A restore prepares the hosts, and must not begin unless the `up` that follows can install their packages.
    with_packages = not components.isdisjoint(("host", "packages"))
    artifacts = fetch_cluster_artifacts(
        installed, facts, list(connections), tools, chart_images or (), with_packages=with_packages
    )
    of_nodes = sorted({architectures[name] for name in connections if cluster.host(name).is_node})
    for arch in of_nodes if existing is None else ():
        cache_test_image(installed, arch)
    if has_images and of_nodes and REGISTRY_IMAGES in components:
        sent = [artifact.reference for artifact in artifacts.all if artifact.reference]
        sent += chain.from_iterable(artifacts.pulls.values())
        sent.append(artifacts.release.image_reference(TEST_IMAGE))
        images = user_images(cluster, manifests, planning, sent, of_nodes, default_cache())
        artifacts = replace(artifacts, images=images)
    copies, api_hosts = InstalledCopies(cluster, reachable), _api_hosts(reachable, facts)
    may_move_dns = limit is None and COREDNS in components
    port = dns_port(cluster, markers, next(iter(api_hosts.values()), None) if may_move_dns else None, emit)
    contexts = {
        name: HostContext(
            cluster=cluster,
            host=cluster.host(name),
            facts=facts[name],
            release=release_of(cluster, name) if cluster.kept_versions else artifacts.release,
            artifacts=artifacts.artifacts[name],
            pulls=frozenset(artifacts.pulls.get(name, ())),
            chart_images=None if chart_images is None else tuple(map(str, chart_images)),
            pki=pki,
            now=now,
            packages=artifacts.packages.get(name),
            files=artifacts.files,
            installed_copy=copies.read,
            secrets=secrets,
            manifests=manifests,
            charts=charts,
            http_proxy=artifacts.http_proxy,
            limit=limit,
            joining=joining,
            leaving=leaving,
            reserves=reservations.MARKER in markers,
            fast_failover=is_fast,
            kubeadm_defaults=KUBEADM_DEFAULTS in markers,
            dns_port=port,
            images=artifacts.images,
        )
        for name in connections
    }
    if "pki" in components:
        check_kms(contexts, connections, emit)
    steps: dict[str, HostSteps] = {}
    host_steps_by_name = (
        (name, steps.setdefault(name, _steps(playbook, directory, ctx, extra_steps, faults.get(name, ()))))
        for name, ctx in contexts.items()
    )

    def gather(name: str, own: HostSteps) -> Facts:
        known = _reusable(facts[name]).merged(installed.facts[name])
        if api_hosts and name not in api_hosts and (objects := _object_steps(own)):  # it has no API access yet
            known = _gather_step_facts(next(iter(api_hosts.values())), known, objects)
        return _gather_step_facts(connections[name], known, own, api_failed=not api_hosts)

    seen = on_all_streamed(host_steps_by_name, gather)
    plan = leaders_last(make_plan(playbook, steps, seen, batch_groups(cluster)), connections)
    require_space(plan, artifacts.all, installed)
    return PlanContext(contexts, plan, artifacts, steps, {name: facts[name].merged(seen[name]) for name in contexts})


def _require_pod_network(cluster: Cluster, playbook: Playbook, components: set[str]) -> None:
    """Raise InvalidInput if a copy of `up.yml` from an earlier release would not install the pod network."""
    name = cluster.settings.network.cni_entry
    if name and playbook.name == "up" and "kubelet" in components and POD_NETWORK not in components:
        raise InvalidInput(
            f"the playbook has no phase with the component {POD_NETWORK}, which installs {name}",
            hint="copy that phase from playbooks/up.yml of this release",
        )


def _cluster_pki(cluster: Cluster, facts: Mapping[str, Facts], existing: Pki | None, now: datetime, emit: Sink) -> Pki:
    """Return the hosts' keys, or new ones for a new cluster, with the CAs that the inventory supplies."""
    days, key_type = cluster.settings.certificates.authority_days, cluster.settings.service_accounts.key_type
    pki = existing or create_pki(cluster.name, now, days, key_type)
    if key_type not in (None, running := type_of(pki.service_account.private)) and not pki.rotation.in_progress:
        advice = f"`kbootstrap rotate {Key.SERVICE_ACCOUNT}` replaces it"
        emit(Note(f"service_accounts.key_type is {key_type}, but the key is {running}: {advice}", level="warning"))
    held = {path for files in key_files(cluster, facts).values() for path, content in files.items() if content.strip()}
    pki = with_supplied_cas(pki, cluster, new=set(PKI_PATHS) - held)
    for message in unused_cas(pki, cluster):
        emit(Note(message, level="warning"))
    return pki


def _reusable(initial: Facts) -> Facts:
    return Facts({fact: initial[fact] for fact in REUSED_FACTS if fact in initial})


def _gather_step_facts(connection: Connection, known: Facts, steps: HostSteps, *, api_failed: bool = False) -> Facts:
    seen = known.merged(read_facts(connection, [fact for fact in needed_facts(steps) if fact not in known]))
    if api_failed and seen.get(ClusterNodes(), {}) is None:
        return seen  # still down; without etcd's quorum, the lookups would delay its repair until they time out
    while more := follow_up_facts(steps, seen):
        seen = seen.merged(read_facts(connection, more))
    return seen


def _api_hosts(connections: Mapping[str, Connection], facts: Mapping[str, Facts]) -> dict[str, Connection]:
    """Return the hosts to which the API has responded."""
    return {name: one for name, one in connections.items() if facts[name].get(RELEASES, None) is not None}


def _object_steps(steps: HostSteps) -> HostSteps:
    """Return the steps that apply the inventory's objects. All their facts come from the API."""
    found = {phase: [one for one in own if isinstance(one, InventoryObjects)] for phase, own in steps.items()}
    return {phase: own for phase, own in found.items() if own}


def _chart_planner(
    cluster: Cluster,
    facts: Mapping[str, Facts],
    connections: Mapping[str, Connection],
    helm: Callable[[], Helm],
    playbook: Playbook,
    fast_failover: bool,
) -> ChartPlanner | None:
    """Return the chart planner, if the run includes the host that charts are installed from."""
    if cluster.first_control_plane.name not in connections:
        return None
    api_hosts = iter(_api_hosts(connections, facts).values())
    known, is_new_version = known_releases(facts), playbook.name in VERSION_PLAYBOOKS
    added = addon_files.charts(cluster, release_of(cluster), fast_failover=fast_failover)
    return ChartPlanner(
        cluster, known, next(api_hosts, None), helm(), is_new_version=is_new_version, addon_charts=added
    )


def _chart_images(cluster: Cluster, helm: Callable[[], Helm], emit: Sink) -> tuple[ImageName, ...] | None:
    """Return the images of the add-ons' charts; None, with a warning, if this machine cannot get Helm or a chart."""
    if cluster.settings.artifacts.images == "registry" or not addon_files.charts(cluster, release_of(cluster)):
        return ()
    try:
        return addon_images(cluster, helm(), default_cache())
    except (ArtifactError, CommandFailed, InvalidInput) as error:
        emit(Note(f"the images of the add-ons' charts are left to the kubelets: {error.message}", level="warning"))
        return None


def _steps(
    playbook: Playbook, directory: Path, ctx: HostContext, more: ExtraSteps, faults: Sequence[RepairableProblem]
) -> HostSteps:
    def steps(phase: Phase) -> Sequence[Step] | None:
        if not is_selected(phase.hosts, ctx.cluster, ctx.host):
            return None
        generic = [
            to_step(step, f"{playbook.name}-{phase.phase}-{number}", directory, ctx.cluster, ctx.host, ctx.distro)
            for number, step in enumerate(phase.steps)
        ]
        of_components = [step for name in phase.components for step in COMPONENTS[name](ctx)]
        return [*with_repairs(of_components, faults), *generic, *more(phase, ctx)]

    return host_steps(playbook, steps)
