"""Compare a cluster's versions with this release's and with the published ones."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import date

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.errors import Advice
from kbootstrap.health.versions.components import VersionedComponent, versioned_components
from kbootstrap.health.versions.installed import InstalledVersions, read_installed
from kbootstrap.health.versions.published import NewestPatch, newest_published
from kbootstrap.health.versions.steps import KUBERNETES, Target, UpgradeStep, foreign_steps, own_steps
from kbootstrap.health.versions.support import is_ending, later_releases
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.minors import UPGRADE_KBOOTSTRAP
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import source_settings
from kbootstrap.records.admission import way_on

_LOOKUPS_AT_ONCE = 32
"""All of them, so that a network that drops packets costs one timeout."""


@dataclass(frozen=True, slots=True)
class ComponentVersions:
    """A component's versions. If none is known to be `installed`, the rest is judged by the inventory's."""

    name: str
    addon: str
    installed: Sequence[Version]
    inventory: Version | None
    """None for a local chart, and for what another tool installs."""
    default: Version | None
    """This release's; for Kubernetes, the newest tested patch of the cluster's minor release."""
    newest: NewestPatch
    end_of_life: date | None
    is_outdated: bool | None
    """None if no newer version is known, but a host or the sources could not be asked."""


@dataclass(frozen=True, slots=True)
class VersionReport:
    """A cluster's components, and the steps to their newest versions, in order."""

    components: Sequence[ComponentVersions]
    unreachable: Mapping[str, ReadFailure]
    steps: Sequence[UpgradeStep]


def read_report(cluster: Cluster, *, uses_bundle: bool = False) -> VersionReport:
    """Read the hosts and ask the sources. Raises InvalidInput for their settings, but not if they do not respond."""
    settings = source_settings(cluster)
    installed = read_installed(cluster, versioned_components(cluster))
    settings = replace(settings, arch=installed.arch)
    running = max(installed.versions.get(KUBERNETES, ()), default=cluster.kubernetes)
    components = _in_use(cluster, versioned_components(replace(cluster, kubernetes=running)), installed)
    path = [VersionedComponent(KUBERNETES, version) for version in _kubernetes_path(cluster, running)]

    def target(component: VersionedComponent) -> Target:
        versions = installed.versions.get(component.name, ())
        known = component.default if component.name == KUBERNETES else _known(cluster, component, versions)
        if uses_bundle:
            return Target(component, versions, known, NewestPatch(reason="with a bundle, no server is asked"))
        return Target(component, versions, known, newest_published(component, known, settings))

    with ThreadPoolExecutor(_LOOKUPS_AT_ONCE) as pool:
        targets = [*pool.map(target, (*path, *components))]
    kubernetes, others = targets[: len(path)], targets[len(path) :]
    if cluster.settings.managed_by:
        steps = [*foreign_steps(cluster, kubernetes, others)]
    else:
        steps = [*own_steps(cluster, kubernetes, others, installed.arch)]
    if uses_bundle and steps:
        options = "".join(f" --kubernetes {one.version}" for one in kubernetes if one.version > running)
        text = "with internet access and the edits below, run {}, and use the new bundle"
        steps.insert(0, UpgradeStep([], Advice(text, f"bundle create{options}")))
    if installed.unfinished:
        steps.insert(0, UpgradeStep([], "an operation is unfinished: " + way_on(installed.unfinished)))
    rows = [_kubernetes_row(cluster, kubernetes, installed), *(_row(cluster, one, installed) for one in others)]
    return VersionReport(rows, installed.unreachable, [*steps, *_ending(kubernetes[-1], *others)])


def _in_use(
    cluster: Cluster, components: Sequence[VersionedComponent], installed: InstalledVersions
) -> list[VersionedComponent]:
    """Leave out what the cluster is seen not to run: another tool's runtime, or an add-on's helper image."""
    if cluster.settings.managed_by and installed.versions:
        return [one for one in components if one.name == "etcd" or one.name in installed.versions]
    found = {one.addon for one in components if one.addon and one.name in installed.versions}
    return [one for one in components if one.pin or one.addon not in found or one.name in installed.versions]


def _kubernetes_path(cluster: Cluster, running: Version) -> list[Version]:
    """Return the newest known patch of the running minor release and of each later one."""
    known = (running, _tested_patch(running) or running, *later_releases(running), max(running, cluster.kubernetes))
    return [*{version.series: version for version in sorted(known)}.values()]


def _tested_patch(version: Version) -> Version | None:
    release = load_catalogue().releases.get(version.series)
    return Version.parse(release.newest) if release else None


def _known(cluster: Cluster, component: VersionedComponent, installed: Sequence[Version]) -> Version:
    """Return the newest version that is known to exist.

    In another tool's cluster, etcd and a containerd that is still supported stay in their minor releases.
    """
    if cluster.settings.managed_by and installed and installed[-1].series != component.default.series:
        end = load_catalogue().end_of(component.name, installed[-1])
        if component.name == "etcd" or (end and not is_ending(end)):
            return installed[-1]
    return max([component.default, component.wanted, *installed])


def _ending(*targets: Target) -> Iterator[UpgradeStep]:
    """Yield a last step if the newest versions that this release knows are near their end of life too."""
    catalogue = load_catalogue()
    if names := [one.component.name for one in targets if is_ending(catalogue.end_of(one.component.name, one.version))]:
        yield UpgradeStep(names, Advice(f"{UPGRADE_KBOOTSTRAP}: this release knows no later minor release"))


def _kubernetes_row(cluster: Cluster, path: Sequence[Target], installed: InstalledVersions) -> ComponentVersions:
    current = path[0]
    oldest = min(current.installed, default=cluster.kubernetes)
    end, verdict = (
        load_catalogue().end_of(KUBERNETES, oldest),
        oldest < path[-1].version or _verdict(current, installed),
    )
    default = _tested_patch(current.known)
    return ComponentVersions(
        KUBERNETES, "", current.installed, cluster.kubernetes, default, current.newest, end, verdict
    )


def _row(cluster: Cluster, target: Target, installed: InstalledVersions) -> ComponentVersions:
    component = target.component
    wanted = None if cluster.settings.managed_by or component.is_local else component.wanted
    oldest = min(target.installed, default=wanted)
    end = load_catalogue().end_of(component.name, oldest) if oldest else None
    verdict = bool(oldest and oldest < target.version) or _verdict(target, installed)
    return ComponentVersions(
        component.name, component.addon, target.installed, wanted, component.default, target.newest, end, verdict
    )


def _verdict(target: Target, installed: InstalledVersions) -> bool | None:
    """Return whether a component is outdated, given that no newer version was found."""
    return False if target.installed and target.newest.version and not installed.unreachable else None
