"""Read the versions that a cluster runs."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.artifacts.artifact import ARCHITECTURES
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.binaries import OPT
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.versions import ReportedVersion, VersionsInUse
from kbootstrap.facts.kubernetes.nodes import ApiState, api_view
from kbootstrap.facts.kubernetes.releases import (
    ReleaseKey,
    StatusReleases,
    StoredRevisions,
    decode_release,
    latest_revisions,
)
from kbootstrap.facts.kubernetes.workloads import WorkloadImages
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.versions.components import VersionedComponent
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.hosts.gather import ReadFailure, follow_up, gather_and_identify, with_short_timeout
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.daemon_config import ConfiguredDaemon
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.skew import APISERVER, VERSIONED_COMPONENTS
from kbootstrap.model.sections.addons import PART_OF, enabled_addons
from kbootstrap.model.versions import Version
from kbootstrap.planning.versions import kubelet_versions
from kbootstrap.records.record import Unfinished
from kbootstrap.records.unfinished import operation_facts, unfinished_operations

_RELEASES = StatusReleases()
_Found = Iterator[tuple[str, Version | None]]


@dataclass(frozen=True, slots=True)
class InstalledVersions:
    """What a cluster runs, as far as it could be read."""

    versions: Mapping[str, Sequence[Version]]
    """The versions of each component that was found, oldest first. Kubernetes is called `kubernetes`."""
    unreachable: Mapping[str, ReadFailure]
    unfinished: Sequence[Unfinished]
    arch: str
    """The architecture of most hosts."""


def read_installed(cluster: Cluster, components: Sequence[VersionedComponent]) -> InstalledVersions:
    """Read the versions of Kubernetes and the components. Never raises because of the cluster's state."""
    projects = [component.name for component in components if not component.chart]
    links = VersionsInUse(str(OPT), (*VERSIONED_COMPONENTS, *projects))
    addons = [entry for entry in enabled_addons(cluster.settings.addons) if entry.addon.images]
    owners = (("kube-system", "k8s-app=kube-dns"), *((one.addon.namespace, f"{PART_OF}={one.name}") for one in addons))
    images = WorkloadImages(owners)
    charts = {ReleaseKey(one.chart.namespace, one.name) for one in components if one.chart}

    def facts_of(host: Host) -> Sequence[Fact[Any]]:
        common = (Identity(), *operation_facts(host), *([ApiState()] if host.is_control_plane else ()))
        if cluster.settings.managed_by:
            return (*_foreign_facts(cluster, host).values(), *common)
        of_api = (images, *([_RELEASES] if charts else ())) if host.is_control_plane else ()
        return (links, *of_api, *common)

    def stored_charts(facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
        for name, of_host in facts.items():
            listed = of_host.get(_RELEASES, None)
            latest = latest_revisions(listed or ()).values()
            if revisions := tuple(one for one in latest if one.key in charts and one.is_installed):
                return {name: [StoredRevisions(revisions)]}
        return {}

    with connect_unidentified(with_short_timeout(cluster)) as (connections, failures):
        gathered = gather_and_identify(cluster, connections, failures, facts_of)
        gathered = follow_up(cluster, connections, gathered, stored_charts)
    versions: defaultdict[str, set[Version]] = defaultdict(set)
    for name, facts in gathered.seen.items():
        found = _of_foreign_host(cluster, cluster.host(name), facts) if cluster.settings.managed_by else _of_host(facts)
        for component, version in found:
            versions[component] |= {version} if version else set()
    reported = kubelet_versions(api.nodes if (api := api_view(gathered.seen)) else ())
    versions["kubernetes"] |= {reported[name] for name in gathered.unread if name in reported}
    machines = Counter(ARCHITECTURES.get(facts[Identity()].arch, "amd64") for facts in gathered.seen.values())
    arch = max(machines, key=machines.__getitem__, default="amd64")
    known = {component: sorted(found) for component, found in versions.items() if found}
    return InstalledVersions(known, gathered.unread, unfinished_operations(gathered.seen), arch)


def _of_host(facts: Facts) -> _Found:
    projects = {project.image.repository: name for name, project in load_catalogue().projects.items() if project.image}
    for fact in facts:
        if isinstance(fact, VersionsInUse):
            for name, binary in facts[fact].items():
                component = "kubernetes" if name in VERSIONED_COMPONENTS else name
                yield from ((component, binary.linked), (component, binary.running))
        elif isinstance(fact, WorkloadImages):
            for repository, _, tag in (image.partition("@")[0].rpartition(":") for image in facts[fact]):
                if repository in projects:
                    yield projects[repository], Version.search(tag)
        elif isinstance(fact, StoredRevisions):
            for revision, secret in facts[fact].items():
                metadata = decode_release(secret).get("chart", {}).get("metadata", {})
                yield revision.key.name, Version.search(metadata.get("version", ""))


def _foreign_facts(cluster: Cluster, host: Host) -> dict[str, Fact[Any]]:
    """Return the fact that has the version of each daemon of another tool's host."""
    facts: dict[str, Fact[Any]] = {}
    if host.is_node:
        facts |= {name: ReportedVersion(name) for name in ("kubelet", "containerd", "runc")}
    if host.is_control_plane:
        facts[APISERVER] = ConfiguredDaemon(APISERVER)
    if host.is_etcd:
        facts["etcd"] = layout_of(cluster).etcd_status
    return facts


def _of_foreign_host(cluster: Cluster, host: Host, facts: Facts) -> _Found:
    for name, fact in _foreign_facts(cluster, host).items():
        value = facts[fact]
        version = value if value is None or isinstance(value, Version) else Version.search(value.version)
        yield "kubernetes" if name in VERSIONED_COMPONENTS else name, version
