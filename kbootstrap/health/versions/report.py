"""Compare a cluster's versions with this release's and with the published ones, and list the steps to the newest."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import date

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.errors import Advice
from kbootstrap.health.versions.components import VersionedComponent, versioned_components
from kbootstrap.health.versions.installed import InstalledVersions, read_installed
from kbootstrap.health.versions.published import NewestPatch, newest_published
from kbootstrap.health.versions.support import is_ending, later_releases, upgrade_advice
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
    """None for what another tool installs."""
    default: Version | None
    """This release's; for Kubernetes, the newest tested patch of the cluster's minor release."""
    newest: NewestPatch
    end_of_life: date | None
    steps: Sequence[Advice]


@dataclass(frozen=True, slots=True)
class VersionReport:
    """The components, in the order in which to upgrade them. `first` is what to do before that, if anything."""

    components: Sequence[ComponentVersions]
    unreachable: Mapping[str, ReadFailure]
    first: Advice | None


def read_report(cluster: Cluster) -> VersionReport:
    """Read the hosts and ask the sources. Raises InvalidInput for their settings, but not if they do not respond."""
    settings = source_settings(cluster)
    installed = read_installed(cluster, versioned_components(cluster))
    running = installed.versions.get("kubernetes", [cluster.kubernetes])
    components = versioned_components(replace(cluster, kubernetes=running[-1]))
    if cluster.settings.managed_by and installed.versions:  # its nodes may run CRI-O or crun
        components = [one for one in components if one.name == "etcd" or one.name in installed.versions]
    kubernetes = _kubernetes_path(running[-1])
    with ThreadPoolExecutor(_LOOKUPS_AT_ONCE) as pool:

        def ask(component: VersionedComponent, known: Version) -> NewestPatch:
            return newest_published(component, known, settings)

        patches = pool.map(ask, (VersionedComponent("kubernetes", known) for known in kubernetes), kubernetes)
        newest = pool.map(ask, components, [_known(cluster, one, installed) for one in components])
        rows = [
            _kubernetes_row(cluster, installed, dict(zip(kubernetes, patches, strict=True))),
            *(_row(cluster, one, installed, patch) for one, patch in zip(components, newest, strict=True)),
        ]
    return VersionReport(rows, installed.unreachable, way_on(installed.unfinished) if installed.unfinished else None)


def _kubernetes_path(running: Version) -> list[Version]:
    """Return the newest known patch of the running minor release and of each later one."""
    return [max(running, _tested_patch(running) or running), *later_releases(running)]


def _tested_patch(version: Version) -> Version | None:
    release = load_catalogue().releases.get(version.series)
    return Version.parse(release.newest) if release else None


def _known(cluster: Cluster, component: VersionedComponent, installed: InstalledVersions) -> Version:
    """Return the newest version that is known to exist. Another tool's cluster stays in its minor release."""
    versions = installed.versions.get(component.name, ())
    if cluster.settings.managed_by and versions and versions[-1].series != component.default.series:
        return versions[-1]
    return max([component.default, component.wanted, *versions])


def _kubernetes_row(
    cluster: Cluster, installed: InstalledVersions, patches: Mapping[Version, NewestPatch]
) -> ComponentVersions:
    versions = installed.versions.get("kubernetes", ())
    oldest, current = min(versions, default=cluster.kubernetes), next(iter(patches))
    steps = _kubernetes_steps(cluster, versions or [oldest], patches)
    end = load_catalogue().end_of("kubernetes", oldest)
    return ComponentVersions(
        "kubernetes", "", versions, cluster.kubernetes, _tested_patch(current), patches[current], end, [*steps]
    )


def _kubernetes_steps(
    cluster: Cluster, versions: Sequence[Version], patches: Mapping[Version, NewestPatch]
) -> Iterator[Advice]:
    at = versions[-1]
    if versions[0].series != at.series:  # no other version is allowed until all hosts have this one
        yield upgrade_advice(cluster, at)
    for known, patch in patches.items():
        target = max(known, patch.version or known)
        yield from (upgrade_advice(cluster, f"{at.major}.{minor}.x") for minor in range(at.minor + 1, target.minor))
        if {*versions, cluster.kubernetes} != {target}:
            yield _with_mirror(cluster, f"--kubernetes {target}", target, patch, upgrade_advice(cluster, target))
        at = target
    if is_ending(load_catalogue().end_of("kubernetes", at)):
        yield Advice(f"{UPGRADE_KBOOTSTRAP}: this release knows no version after {at.series}")


def _row(
    cluster: Cluster, component: VersionedComponent, installed: InstalledVersions, patch: NewestPatch
) -> ComponentVersions:
    versions, known = installed.versions.get(component.name, ()), _known(cluster, component, installed)
    target, oldest = max(known, patch.version or known), min(versions, default=component.wanted)
    end, wanted = load_catalogue().end_of(component.name, oldest), None
    if tool := cluster.settings.managed_by:
        target = max(target, component.default) if is_ending(end) else target
        how = f"{tool}, which does so with Kubernetes" if component.name == "etcd" else "the hosts' packages"
        steps = [Advice(f"upgrade to {target} with {how}")] if oldest < target else []
    else:
        steps, wanted = [*component.steps(oldest, target)], component.wanted
        if steps and oldest < target and (name := _downloaded_name(component)):
            steps[-1] = _with_mirror(cluster, f"{name}={target}", target, patch, steps[-1])
    return ComponentVersions(component.name, component.addon, versions, wanted, component.default, patch, end, steps)


def _downloaded_name(component: VersionedComponent) -> str | None:
    """Return the name of a binary of a component that comes from the file mirror."""
    project = None if component.chart else load_catalogue().projects[component.name]
    return next(iter(project.go.commands)) if project and project.download and project.go else None


def _with_mirror(cluster: Cluster, arguments: str, target: Version, patch: NewestPatch, step: Advice) -> Advice:
    """Return the step, after one that fills the file mirror if that has responded and lacks the version."""
    is_lacking = patch.is_certain and patch.version != target
    if is_lacking and cluster.settings.artifacts.mirror and not cluster.settings.managed_by:
        return Advice("copy the files that {} lists to the mirror; then ", f"artifacts addresses {arguments}") + step
    return step
