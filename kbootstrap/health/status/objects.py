"""What the inventory runs in the cluster: add-ons and charts; and the claims that should have a backup."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.cluster.policy_default import as_installed
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.ingresses import NginxIngress, NginxIngresses
from kbootstrap.facts.kubernetes.nodes import Replicas
from kbootstrap.facts.kubernetes.releases import ReleaseKey, StatusReleases, latest_revisions
from kbootstrap.facts.kubernetes.volumes import BoundClaim, ClaimsToBackUp
from kbootstrap.facts.kubernetes.workloads import Workload, WorkloadReplicas
from kbootstrap.facts.system.units import UnitState
from kbootstrap.health.status.units import UNKNOWN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import enabled_addons

CLAIMS = ClaimsToBackUp()
NGINX_INGRESSES = NginxIngresses()
_RELEASES = StatusReleases()


@dataclass(frozen=True, slots=True)
class ObjectsState:
    """The add-ons and charts of the inventory, by name."""

    addons: Mapping[str, Replicas | None]
    """Each add-on's pods, or the nodes that run its service; None if it has no pods or the API does not report them."""
    charts: Mapping[str, str]
    """The Helm status of each chart, such as "deployed", or UNKNOWN; empty if it has no release."""
    claims: tuple[BoundClaim, ...] | None
    """The claims that should have a backup; read only if backups are enabled."""
    nginx_ingresses: Sequence[NginxIngress] | None = None
    """The Ingresses with annotations for ingress-nginx; None if unknown, or no add-on is an ingress controller."""


def object_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    if host.is_control_plane and _addon_pods(cluster).workloads:
        yield _addon_pods(cluster)
    if host.is_control_plane and cluster.settings.charts:
        yield _RELEASES


def objects_state(cluster: Cluster, facts: Mapping[str, Facts]) -> ObjectsState:
    """Evaluate the facts of the hosts that could be read."""
    claims = next((claims for facts in facts.values() if (claims := facts.get(CLAIMS, None)) is not None), None)
    lists = (of_host.get(NGINX_INGRESSES, None) for of_host in facts.values())
    ingresses = next((listed for listed in lists if listed is not None), None)
    return ObjectsState(_addons(as_installed(cluster, facts), facts), _charts(cluster, facts), claims, ingresses)


def _addon_pods(cluster: Cluster) -> WorkloadReplicas:
    addons = (entry.addon for entry in enabled_addons(cluster.settings.addons))
    return WorkloadReplicas(tuple(Workload(addon.namespace, name) for addon in addons for name in addon.ready))


def _addons(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, Replicas | None]:
    wanted = _addon_pods(cluster)
    responses = (facts[host.name].get(wanted, {}) for host in cluster.control_planes if host.name in facts)
    pods = next(filter(None, responses), {}) if wanted.workloads else {}
    replicas: dict[str, Replicas | None] = {}
    for name, addon, *_ in enabled_addons(cluster.settings.addons):
        if addon.service is not None:
            replicas[name] = _nodes_with(cluster, addon.service, facts)
            continue
        counts = [pods.get(Workload(addon.namespace, workload)) for workload in addon.ready]
        present = [count for count in counts if count is not None]
        complete = len(present) == len(counts)
        replicas[name] = Replicas(sum(c.wanted for c in present), sum(c.ready for c in present)) if complete else None
    return replicas


def _nodes_with(cluster: Cluster, service: str, facts: Mapping[str, Facts]) -> Replicas:
    """Count the nodes that should run a service, and those that do."""
    running = [node for node in cluster.nodes if node.name in facts and facts[node.name][UnitState(service)].running]
    return Replicas(len(cluster.nodes), len(running))


def _charts(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, str]:
    listed = [releases for facts in facts.values() if (releases := facts.get(_RELEASES, None)) is not None]
    if not listed:
        return dict.fromkeys(cluster.settings.charts, UNKNOWN)
    states = {key: revision.status for key, revision in latest_revisions(listed[0]).items()}
    return {name: states.get(ReleaseKey(chart.namespace, name), "") for name, chart in cluster.settings.charts.items()}
