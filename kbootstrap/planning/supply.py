"""Choose and fetch all that a plan may deliver to the hosts: binaries, images and packages."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef, Origin
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.components import store_auth
from kbootstrap.components.binaries import Binaries
from kbootstrap.components.host.packages import missing_packages
from kbootstrap.components.node.images import NODE_IMAGES, ImportedImages
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import Note
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.binaries import NOT_DELIVERED, DeliveredState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.sections.addons import images as images_of_addons
from kbootstrap.planning.artifacts import (
    TEST_IMAGE,
    ClusterArtifacts,
    LocalFiles,
    cluster_proxy,
    fetch_host_packages,
    read_daemon_files,
    read_inventory_files,
    release_of,
)
from kbootstrap.planning.auth_image import lacks_auth_image
from kbootstrap.planning.binaries import binaries_of, choose_binaries, files_of
from kbootstrap.planning.images import ImageChooser
from kbootstrap.planning.installed import InstalledArtifacts

LARGE_BYTES = 2**20
"""Larger files are compared by their digest, and not read from the hosts for a diff."""


class _HostArtifacts(dict[str, Artifact]):
    """A host's artifacts by name. Other roles' binaries are fetched on demand, since a user's playbook may use them."""

    def __init__(self, chosen: Mapping[str, Artifact], hosts: InstalledArtifacts, host: str) -> None:
        super().__init__(chosen)
        self._hosts, self._arch = hosts, hosts.architectures[host]

    def __missing__(self, name: str) -> Artifact:
        hosts, ref = self._hosts, release_of(self._hosts.cluster).ref(name)
        return self.setdefault(name, get_artifacts([ref], hosts.settings(self._arch), hosts.cache, hosts.emit)[ref])


def delivery_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `fetch_cluster_artifacts` begins with. Reading them earlier saves it a round trip."""
    return (*map(DeliveredState, _binary_files(cluster, host.name).values()), ImportedImages())


def delivered_among(facts: Facts) -> Facts:
    """Return those of a host's facts that tell which artifacts it has."""
    wanted: list[Fact[Any]] = [fact for fact in facts if isinstance(fact, DeliveredState | ImportedImages)]
    return Facts({fact: facts[fact] for fact in wanted})


def fetch_cluster_artifacts(
    hosts: InstalledArtifacts,
    facts: Mapping[str, Facts],
    targets: Sequence[str],
    tools: Sequence[Binaries] = (),
    chart_images: Sequence[ImageName] = (),
    *,
    with_packages: bool = True,
) -> ClusterArtifacts:
    """Return the artifacts of the hosts in `targets`, with all that they lack in the cache. Raises ArtifactError.

    `tools` are further binaries for the first control-plane host.
    """
    cluster, release = hosts.cluster, release_of(hosts.cluster)
    local_files = read_inventory_files(cluster)
    local_files.update(read_daemon_files(cluster))
    small, large = read_host_files(cluster, targets)
    local_files.update(small)
    files = {name: _binary_files(cluster, name) for name in targets}
    if cluster.first_control_plane.name in files:
        files[cluster.first_control_plane.name] |= files_of(tools, release)
    hosts.read({name: (*map(DeliveredState, own.values()), ImportedImages()) for name, own in files.items()})
    artifacts = {name: _HostArtifacts(chosen, hosts, name) for name, chosen in choose_binaries(hosts, files).items()}
    for name in targets:
        artifacts[name].update(large[name])
    wanted: dict[ImageName, ArtifactRef | None] = dict.fromkeys(chart_images)
    pulls: dict[str, set[str]] = {name: set() for name in targets if cluster.host(name).is_node}
    has_store_auth = not lacks_auth_image(hosts, list(pulls))
    for name in (*NODE_IMAGES, *images_of_addons(cluster.settings.addons)):
        if has_store_auth or name != store_auth.IMAGE:
            wanted[ImageName.parse(release.image_reference(name))] = release.ref(name)
    for image, sources in ImageChooser(hosts, wanted).choose(list(pulls)).items():
        for node, archive in sources.items():
            if archive is None:
                pulls[node].add(str(image))
            else:
                artifacts[node][ref.name if (ref := wanted[image]) else str(image)] = archive
    missing = {name: missing_packages(cluster, cluster.host(name), host_facts) for name, host_facts in facts.items()}
    connections = {name: hosts.connections[name] for name in targets}
    packages = fetch_host_packages(cluster, facts, connections, missing, hosts.emit) if with_packages else {}
    return ClusterArtifacts(
        release, artifacts, packages, local_files, cluster_proxy(cluster), pulls=pulls, has_store_auth=has_store_auth
    )


def fetch_for_bare_hosts(hosts: InstalledArtifacts, facts: Mapping[str, Facts], targets: Sequence[str]) -> None:
    """Cache what the hosts in `targets` will need after a reset. Raises ArtifactError."""
    for name in targets:
        files = map(DeliveredState, _binary_files(hosts.cluster, name).values())
        hosts.facts[name] = Facts({ImportedImages(): {}, **dict.fromkeys(files, NOT_DELIVERED)})
    fetch_cluster_artifacts(hosts, facts, targets)


def _binary_files(cluster: Cluster, host: str) -> dict[ArtifactRef, PurePosixPath]:
    return files_of(binaries_of(cluster, cluster.host(host)), release_of(cluster, host))


def cache_test_image(hosts: InstalledArtifacts, arch: str) -> None:
    """Pull the image of `verify` and the probes while a cluster is installed: the network may be gone by their run."""
    settings = replace(hosts.settings(arch), may_build=False)
    if settings.origin in (Origin.AUTO, Origin.RELEASE) and hosts.cluster.settings.artifacts.images != "registry":
        try:
            get_artifacts(release_of(hosts.cluster).images(TEST_IMAGE), settings, hosts.cache, hosts.emit)
        except ArtifactError as error:
            hosts.emit(Note(f"`verify` and probes will fetch their image when they first run: {error.message}"))


def read_host_files(cluster: Cluster, hosts: Sequence[str]) -> tuple[dict[Path, bytes], dict[str, dict[str, Artifact]]]:
    """Return the content of the small files, and each host's large ones by their path there. Raises InvalidInput."""
    unusable, as_artifact = {path for path, _ in cluster.unusable}, cache(_large_artifact)
    small: set[Path] = set()
    large: dict[str, dict[str, Artifact]] = {name: {} for name in hosts}
    for name in hosts:
        for path, file in cluster.settings_for(cluster.host(name)).host.files.items():
            if file.source is None or file.source in unusable:
                continue
            if not file.secret and (artifact := as_artifact(file.source)):
                large[name][path] = artifact
            else:
                small.add(file.source)
    return LocalFiles(cluster, small), large


def _large_artifact(source: Path) -> Artifact | None:
    try:
        if (size := source.stat().st_size) <= LARGE_BYTES:
            return None
        digest = sha256_of(source)
    except OSError as error:
        raise InvalidInput(f"{source}, which the inventory names, cannot be read: {error.strerror}") from error
    return Artifact(ArtifactRef(source.name, digest[:12]), digest, size, source, origin=str(source), is_cached=False)
