"""The artifacts and packages that a cluster needs, brought to this machine."""

import os
from codecs import BOM_UTF8
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from kbootstrap.artifacts.artifact import ARCHITECTURES, Artifact, ArtifactRef
from kbootstrap.artifacts.cache import default_cache
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.layout import PublishedImage
from kbootstrap.artifacts.obtain import obtain
from kbootstrap.artifacts.packages import packages
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.artifacts.source import Origin, SourceSettings
from kbootstrap.components.host.packages import wanted_packages
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read
from kbootstrap.facts.identity import HostIdentity, Identity
from kbootstrap.facts.packages import InstalledPackages, SourcesAnswer
from kbootstrap.model.addons import files as files_of_addons
from kbootstrap.model.addons import images, programs, secrets
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.passwords import StoredPassword
from kbootstrap.model.way_out import WayOut, way_out
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.parallel import on_all


@dataclass(frozen=True, slots=True)
class Supplies:
    """What is in the cache for this cluster. `packages` are by host, for those that need them from here.

    `files` are those on this machine that the inventory names: authorities and passwords of registries, secrets of
    backup targets and their host keys, certificates and keys of applications, and what add-ons take.
    """

    release: ReleaseSet
    artifacts: Mapping[str, Artifact]
    packages: Mapping[str, tuple[Artifact, ...]]
    files: Mapping[Path, bytes] = field(repr=False)
    way_out: WayOut | None = None
    secrets: Mapping[StoredPassword, bytes] = field(default_factory=dict, repr=False)
    """Those that add-ons take, by their source."""
    images: tuple[PublishedImage, ...] = ()
    """Of the inventory's own manifests and charts, for the cluster's own registry."""

    @property
    def all(self) -> tuple[Artifact, ...]:
        """Every artifact a host may ask for."""
        debs = (deb for debs in self.packages.values() for deb in debs)
        return (*self.artifacts.values(), *debs, *(image.archive for image in self.images))


def release_of(cluster: Cluster) -> ReleaseSet:
    """The versions that a cluster is to have. Raises UnknownRelease."""
    return load_catalogue().release(cluster.kubernetes, cluster.settings.artifacts.versions)


def supplies_for(
    cluster: Cluster,
    facts: Mapping[str, Facts],
    connections: Mapping[str, Connection],
    emit: Sink,
    more: Sequence[str] = (),
) -> Supplies:
    """Obtains what is not in the cache yet, with `more` that is not usual.

    `connections` are to the hosts that may get packages.
    """
    way = cluster_way_out(cluster)
    wanted = wanted_artifacts(cluster, *more)
    return Supplies(
        release=release_of(cluster),
        artifacts={ref.name: artifact for ref, artifact in obtained(cluster, wanted, emit).items()},
        packages=_packages(cluster, facts, connections, way, emit),
        files=named_files(cluster),
        way_out=way,
        secrets=addon_secrets(cluster),
    )


def supplied(cluster: Cluster, **otherwise: object) -> Cluster:
    """The cluster with other values of the inventory's section `artifacts`."""
    artifacts = cluster.settings.artifacts.model_copy(update=otherwise)
    return replace(cluster, settings=cluster.settings.model_copy(update={"artifacts": artifacts}))


def wanted_artifacts(cluster: Cluster, *more: str) -> tuple[ArtifactRef, ...]:
    """What the cluster's hosts run of the catalogue, and `more` of it."""
    release, addons = release_of(cluster), cluster.settings.addons
    return (*release.refs(), *map(release.ref, (*images(addons), *programs(addons), *more)))


def obtained(cluster: Cluster, wanted: Sequence[ArtifactRef], emit: Sink) -> dict[ArtifactRef, Artifact]:
    """Artifacts in the cache, from where the inventory says. Raises ArtifactError."""
    return obtain(wanted, source_settings(cluster), default_cache(), emit)


def source_settings(cluster: Cluster) -> SourceSettings:
    """Where artifacts come from, by the inventory. Raises InvalidInput."""
    settings = cluster.settings.artifacts
    proxy = cluster_way_out(cluster)
    return SourceSettings(
        origin=Origin(settings.source),
        mirror=settings.mirror,
        images=settings.images,
        proxy=(proxy.https or proxy.http) if proxy else None,
        no_proxy=proxy.direct if proxy else (),
    )


def cluster_way_out(cluster: Cluster) -> WayOut | None:
    """The way through the inventory's proxy, with its password. Raises InvalidInput."""
    source = cluster.settings.proxy.password
    return way_out(cluster, _secret(source, "the proxy's password").decode(errors="replace") if source else "")


def addon_secrets(cluster: Cluster) -> dict[StoredPassword, bytes]:
    """The secrets that add-ons take, by their source. Raises InvalidInput."""
    return {source: _secret(source, ".".join(map(str, place))) for place, source in secrets(cluster.settings.addons)}


def _secret(source: StoredPassword, what: str) -> bytes:
    """A secret without the byte order mark and line ending that editors add. Raises InvalidInput."""
    if source.file is not None:
        return _read(source.file).removeprefix(BOM_UTF8).rstrip(b"\r\n")
    value = os.environ.get(source.env or "")
    if value is None:
        raise InvalidInput(f"{what} should be in ${source.env}, which is not set", hint=f"export {source.env}=…")
    return os.fsencode(value)


def named_files(cluster: Cluster) -> dict[Path, bytes]:
    """The contents of the files on this machine that the inventory names. Raises InvalidInput."""
    registries = cluster.settings.containerd.registries.values()
    paths = [path for registry in registries for path in (registry.ca_file, registry.password_file) if path]
    paths += [source.file for source in cluster.settings.registry.users.values()]
    targets = cluster.settings.backup.targets.values()
    paths += [source.file for target in targets for source in target.secrets.values()]
    paths += [target.known_hosts for target in targets if target.known_hosts]
    served = cluster.settings.applications.values()
    paths += [path for application in served for path in (application.certificate, application.key) if path]
    paths += [path for *_, path in files_of_addons(cluster.settings.addons)]
    return {path: _read(path) for path in paths}


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise InvalidInput(f"{path}, which the inventory names, cannot be read: {error.strerror}") from error


def _packages(
    cluster: Cluster,
    facts: Mapping[str, Facts],
    connections: Mapping[str, Connection],
    way_out: WayOut | None,
    emit: Sink,
) -> dict[str, tuple[Artifact, ...]]:
    """The packages that a host lacks, for every host that cannot get them from sources of its own."""
    way = cluster.settings.artifacts.packages
    missing = {
        name: [package for package in wanted_packages(cluster, cluster.host(name)) if package not in installed]
        for name, installed in ((name, seen[InstalledPackages()]) for name, seen in facts.items())
    }
    from_here = set(facts) if way == "depot" else set()
    if way == "auto":
        with_sources = {name for name, seen in facts.items() if seen[Identity()].has_package_sources}
        asked = {name: connection for name, connection in connections.items() if name in with_sources and missing[name]}
        from_here = (set(facts) - with_sources) | _unserved(asked, way_out, emit)
    return {
        name: _resolve(cluster, missing[name], seen[Identity()], seen[InstalledPackages()], way_out, emit)
        if missing[name]
        else ()
        for name, seen in facts.items()
        if name in from_here
    }


def _unserved(connections: Mapping[str, Connection], way_out: WayOut | None, emit: Sink) -> set[str]:
    """The hosts none of whose package sources answers."""
    question = SourcesAnswer(tuple(way_out.environment.items()) if way_out else ())
    answers = on_all(connections, lambda _name, connection: read(connection, (question,))[question])
    silent = {name for name, answered in answers.items() if not answered}
    for name in sorted(silent):
        emit(Note("none of its package sources answers: it gets packages from this machine", host=name))
    return silent


def _resolve(
    cluster: Cluster,
    missing: Sequence[str],
    identity: HostIdentity,
    installed: Mapping[str, str],
    way_out: WayOut | None,
    emit: Sink,
) -> tuple[Artifact, ...]:
    arch = ARCHITECTURES.get(identity.arch, identity.arch)
    found = packages(
        missing,
        release=identity.codename,
        arch=arch,
        installed=installed,
        cache=default_cache(),
        emit=emit,
        environment=way_out.environment if way_out else None,
        offline=cluster.settings.artifacts.source == "cache",
    )
    return found.debs
