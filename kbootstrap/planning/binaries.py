"""Decide where each host's binaries come from.

A host keeps what it has, and a source is chosen only for what is missing. So the network of the moment never changes a
plan.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import PurePosixPath

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.components import binaries
from kbootstrap.components.binaries import Binaries
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note
from kbootstrap.facts.installed.binaries import DeliveredState
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes
from kbootstrap.model.sections.addons import programs
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.shell import sh
from kbootstrap.steps.delivery import EXECUTABLE

Files = Mapping[ArtifactRef, PurePosixPath]
"""Binaries, with their paths on a host."""


def binaries_of(cluster: Cluster, host: Host) -> list[Binaries]:
    """Return the binaries that a host runs."""
    of_addons = (binaries.NODE_EXPORTER, binaries.VMAGENT, *([binaries.KUBE_ROUTER] if host.is_node else []))
    has_registry = host.is_control_plane and cluster.settings.registry.on
    return [
        *(binaries.CONTROL_PLANE if host.is_control_plane else ()),
        *([binaries.ETCD] if host.is_etcd else ()),
        *(binaries.of_nodes(cluster) if host.is_node else ()),
        *(binaries.backup_binaries(cluster) if host.is_etcd or backs_up_volumes(cluster, host) else ()),
        *([binaries.RESTIC] if backs_up_volumes(cluster, host) else ()),
        *((binaries.REGISTRY, binaries.SYNCTHING) if has_registry else ()),
        *(binary for binary in of_addons if binary.names[0] in programs(cluster.settings.addons)),
    ]


def files_of(wanted: Iterable[Binaries], release: ReleaseSet) -> dict[ArtifactRef, PurePosixPath]:
    """Return the binaries in the release's versions, with their paths."""
    return {ref: path for group in wanted for ref, path in group.files(release.ref(group.names[0]).version).items()}


def choose_binaries(hosts: InstalledArtifacts, wanted: Mapping[str, Files]) -> dict[str, dict[str, Artifact]]:
    """Return each host's binaries by name, with all that must be delivered in the cache. Raises ArtifactError.

    A host keeps what it has. Otherwise it gets what the control plane runs, and only then something new. An explicit
    `artifacts.source` comes first, if it is available.
    """
    chosen: dict[str, dict[str, Artifact]] = {}
    for arch, names in grouped(wanted, hosts.architectures.__getitem__).items():
        chosen |= _choose(hosts, arch, {name: wanted[name] for name in names})
    return chosen


def _choose(hosts: InstalledArtifacts, arch: str, wanted: Mapping[str, Files]) -> dict[str, dict[str, Artifact]]:
    paths = {ref: path for files in wanted.values() for ref, path in files.items()}
    failure = None
    if hosts.cluster.settings.artifacts.source != "auto":
        try:
            artifacts = get_artifacts(list(paths), hosts.settings(arch), hosts.cache, hosts.emit)
            return {name: {ref.name: artifacts[ref] for ref in files} for name, files in wanted.items()}
        except ArtifactError as error:
            failure = error
    kept = _installed(hosts, wanted)
    missing = {ref: path for name, files in wanted.items() for ref, path in files.items() if ref not in kept[name]}
    artifacts = _from_trusted_hosts(hosts, arch, missing)
    new = {ref: path for ref, path in missing.items() if ref not in artifacts}
    try:
        if failure and new == paths:
            raise failure
        artifacts |= get_artifacts(list(new), hosts.settings(arch), hosts.cache, hosts.emit)
    except ArtifactError as error:
        error.hint = "; or ".join(filter(None, (error.hint, _hint_to_keep_versions(hosts, arch, new))))
        raise
    if failure:
        hosts.emit(Note(f"{failure.message}; using the binaries that the hosts have", level="warning"))
    return {name: {ref.name: kept[name].get(ref) or artifacts[ref] for ref in files} for name, files in wanted.items()}


def _installed(hosts: InstalledArtifacts, wanted: Mapping[str, Files]) -> dict[str, dict[ArtifactRef, Artifact]]:
    """Return the wanted binaries that each host has, unchanged since their delivery."""
    hosts.read({name: map(DeliveredState, files.values()) for name, files in wanted.items()})
    return {
        name: {
            ref: hosts.kept(ref, state.sha256)
            for ref, path in files.items()
            if (state := hosts.facts[name][DeliveredState(path)]).sha256 and state.mode == EXECUTABLE
        }
        for name, files in wanted.items()
    }


def _from_trusted_hosts(hosts: InstalledArtifacts, arch: str, missing: Files) -> dict[ArtifactRef, Artifact]:
    """Return the binaries that a control-plane or etcd host has: from the cache, or else copied from that host."""
    artifacts: dict[ArtifactRef, Artifact] = {}
    for name, installed in _installed(hosts, dict.fromkeys(hosts.trusted(arch), missing)).items():
        for ref in [ref for ref in installed if ref not in artifacts]:
            sha256 = installed[ref].sha256
            file = hosts.cache.find_digest(ref, sha256) or hosts.copy(name, missing[ref], ref)
            if file and file.sha256 == sha256:
                artifacts[ref] = replace(file, origin=f"the file that {name} has: {file.origin}")
            elif file:
                text = f"{missing[ref]} does not have its recorded digest: delete it, and run `kbootstrap up`"
                hosts.emit(Note(text, name, "warning"))
    return artifacts


def _hint_to_keep_versions(hosts: InstalledArtifacts, arch: str, unavailable: Files) -> str | None:
    """Advise the versions that the cluster runs, since a new release of kbootstrap may have raised the defaults."""
    catalogue, versions = load_catalogue(), {}
    projects = {catalogue.project_of(ref): path for ref, path in unavailable.items()}
    projects.pop("kubernetes", None)
    for name in hosts.trusted(arch)[:1]:
        for project, path in projects.items():
            running = hosts.connections[name].run(sh(t"readlink {path.parent.with_name('current')}")).text
            if running not in ("", path.parent.name):
                versions[project] = running
    listed = ", ".join(f"{project}: {version}" for project, version in versions.items())
    return f"keep what the hosts run, with `artifacts: {{versions: {{{listed}}}}}`" if versions else None
