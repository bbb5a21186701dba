"""Decide where each node's system images come from."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef, Origin
from kbootstrap.artifacts.http.client import matches_no_proxy
from kbootstrap.artifacts.images.pull import cached_image, image_ref, pull_image
from kbootstrap.artifacts.obtain import get_artifacts, local_crane
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.node.images import Imported, ImportedImages
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.network.registries import ManifestReachable
from kbootstrap.grouping import grouped
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.registry_servers import registry_servers
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.planning.artifacts import cluster_proxy, release_of
from kbootstrap.planning.installed import InstalledArtifacts

Images = Mapping[ImageName, ArtifactRef | None]
"""Images with their entries in the catalog. Those of charts have none, and cannot be built."""
Sources = dict[str, Artifact | None]
"""By node: the archive that it imports or has imported, or None if it pulls or has pulled the image."""


def fetch_image(
    name: ImageName, ref: ArtifactRef | None, settings: SourceSettings, cache: Cache, emit: Sink
) -> Artifact:
    """Return an image's archive from the cache, or from the source in the settings. Raises ArtifactError."""
    if ref is not None:
        return get_artifacts([ref], settings, cache, emit)[ref]
    if archive := cached_image(name, settings.arch, cache):
        return archive
    if settings.origin is Origin.CACHE:
        hint = "a new bundle has it: `kbootstrap bundle create -i INVENTORY`"
        raise ArtifactError(f"not in the cache: {name}", hint=hint)
    return pull_image(name, settings, cache, partial(local_crane, settings, cache, emit))


@dataclass(frozen=True, slots=True)
class ImageChooser:
    """Chooses the sources of the `wanted` images. A node keeps an image that it has, and gets another from:

    1. the cache;
    2. its registry or a mirror, if all nodes that lack it reach one;
    3. a control-plane node;
    4. this machine, which pulls it or, unless the cluster already runs it, builds it.

    With `images: control-machine` or `source: build`, this machine comes first, and no node pulls.
    """

    hosts: InstalledArtifacts
    wanted: Images
    listing: ImportedImages = field(default_factory=ImportedImages)

    def choose(self, nodes: Sequence[str]) -> dict[ImageName, Sources]:
        """Return the sources of each image. A node without one leaves it to its kubelet. Raises ArtifactError."""
        chosen: dict[ImageName, Sources] = {name: {} for name in self.wanted}
        if self.hosts.cluster.settings.artifacts.images != "registry":
            for arch, names in grouped(nodes, self.hosts.architectures.__getitem__).items():
                self.hosts.read(dict.fromkeys((*names, *self.hosts.trusted(arch)), (self.listing,)))
                for name in self.wanted:
                    chosen[name] |= self._choose(name, names, self.hosts.settings(arch))
        return chosen

    def _choose(self, name: ImageName, nodes: Sequence[str], settings: SourceSettings) -> Sources:
        ref, holders, failure = self.wanted[name], self._holders(str(name), settings.arch), None
        if self.hosts.cluster.settings.artifacts.images == "control-machine" or (
            ref and settings.origin is Origin.BUILD
        ):
            try:
                return dict.fromkeys(nodes, self._fetch(name, replace(settings, may_build=not holders)))
            except ArtifactError as error:
                failure = error
        elif name.digest:  # containerd lists it under another name, and an archive would change its digest
            return {}
        sources = {node: self._kept(name, holders[node]) for node in nodes if node in holders}
        if lacking := [node for node in nodes if node not in holders]:
            try:
                sources |= dict.fromkeys(lacking, self._source(name, lacking, settings, failure))
            except ArtifactError as error:
                if self._is_required(name, lacking):
                    raise
                text = f"{error.message}; left to the kubelet on {_some(lacking)}"
                self.hosts.emit(Note("; ".join(filter(None, (text, error.hint))), level="warning"))
        return sources

    def _source(
        self, name: ImageName, lacking: Sequence[str], settings: SourceSettings, failure: ArtifactError | None
    ) -> Artifact | None:
        """Return the archive for the nodes that lack an image, or None if they pull it. Raises ArtifactError.

        `failure` is why this machine, which the inventory selects, does not have it.
        """
        if archive := self._cached(name, settings):
            return _because(archive, "it is in the cache")
        if failure:
            if archive := self._exported(name, settings.arch):
                return _because(archive, "this machine cannot get it")
            raise failure
        if not (isolated := self._unable_to_pull(name, lacking)):
            return None
        reason = f"{_some(isolated)} cannot pull it from {name.registry} or a mirror"
        settings = replace(settings, may_build=not self._may_be_installed(name, lacking))
        try:
            return _because(self._exported(name, settings.arch) or self._fetch(name, settings), reason)
        except ArtifactError as error:
            error.message = f"{name}: {reason}, and this machine cannot deliver it: {error.message}"
            hint = "if containerd can pull it all the same, set `artifacts: {images: registry}`"
            error.hint = "; ".join(filter(None, (error.hint, hint)))
            raise

    def _fetch(self, name: ImageName, settings: SourceSettings) -> Artifact:
        return fetch_image(name, self.wanted[name], settings, self.hosts.cache, self.hosts.emit)

    def _kept(self, name: ImageName, image: Imported) -> Artifact | None:
        return self.hosts.kept(self._ref(name), image.archive, str(name)) if image.archive else None

    def _cached(self, name: ImageName, settings: SourceSettings) -> Artifact | None:
        """The archive that the control plane has imported, else the published image, else one that is new to it."""
        holders = self._trusted_holders(name, settings.arch)
        for image in holders.values():
            if image.archive and (archive := self.hosts.cache.find_digest(self._ref(name), image.archive)):
                return archive
        if holders:
            return cached_image(name, settings.arch, self.hosts.cache)
        with suppress(ArtifactError):
            return self._fetch(name, replace(settings, origin=Origin.CACHE))
        return None

    def _exported(self, name: ImageName, arch: str) -> Artifact | None:
        holders = self._trusted_holders(name, arch)
        archives = (self.hosts.export(host, self.listing.ctr, self._ref(name), str(name)) for host in holders)
        return next(filter(None, archives), None)

    def _unable_to_pull(self, name: ImageName, nodes: Sequence[str]) -> list[str]:
        """Return the nodes that reach no server with the image. All images are tested at once, to wait only once."""
        self.hosts.read({node: [fact for image in self.wanted for fact in self._probes(image, node)] for node in nodes})
        return [node for node in nodes if not any(self.hosts.facts[node][fact] for fact in self._probes(name, node))]

    def _probes(self, name: ImageName, node: str) -> Iterator[ManifestReachable]:
        cluster = self.hosts.cluster
        proxy = cluster_proxy(cluster)
        for server in registry_servers(name.registry, cluster.settings_for(cluster.host(node)).containerd.registries):
            via = None
            if proxy and not matches_no_proxy(server.host, proxy.no_proxy):
                via = proxy.https if server.address.startswith("https:") else proxy.http
            # The node gets the server's CA later.
            yield ManifestReachable(server.url(name), not (server.insecure or server.ca_entry), via or "")

    def _is_required(self, name: ImageName, lacking: Sequence[str]) -> bool:
        """Whether a run must not start without the image. A cluster that has worked without it stays repairable."""
        ref, settings = self.wanted[name], self.hosts.cluster.settings.artifacts
        is_installed = self._may_be_installed(name, lacking)
        if ref is None:  # bundles of earlier releases lack the images of charts
            return settings.images == "control-machine" and settings.source != "cache" and not is_installed
        if (settings.source, settings.images) == ("release", "auto"):  # these nodes have always been trusted to pull
            return False
        return not is_installed

    def _may_be_installed(self, name: ImageName, lacking: Sequence[str]) -> bool:
        """Whether the cluster may already run the image, or pulls the other images of its add-on."""
        cluster, arch = self.hosts.cluster, self.hosts.architectures[lacking[0]]
        addons = (entry.addon.images for entry in enabled_addons(cluster.settings.addons))
        related = (
            release_of(cluster).image_reference(sibling)
            for of in addons
            if self._ref(name).name in of
            for sibling in of
        )
        return (
            all(self.hosts.facts[node][self.listing] is None for node in lacking)
            or bool(self._holders(str(name), arch))
            or any(not image.archive for other in related for image in self._holders(other, arch).values())
        )

    def _holders(self, reference: str, arch: str) -> dict[str, Imported]:
        """The hosts of an architecture that have an image."""
        hosts = (host for host in self.hosts.facts if self.hosts.architectures[host] == arch)
        listings = {host: self.hosts.facts[host].get(self.listing, None) for host in hosts}
        return {host: listed[reference] for host, listed in listings.items() if listed and reference in listed}

    def _trusted_holders(self, name: ImageName, arch: str) -> dict[str, Imported]:
        holders = self._holders(str(name), arch)
        return {host: holders[host] for host in self.hosts.trusted(arch) if host in holders}

    def _ref(self, name: ImageName) -> ArtifactRef:
        return self.wanted[name] or image_ref(name)


def _because(archive: Artifact, reason: str) -> Artifact:
    return replace(archive, origin=f"{archive.origin}; sent from this machine because {reason}")


def _some(nodes: Sequence[str]) -> str:
    return ", ".join(nodes) if len(nodes) <= 5 else f"{nodes[0]} and {len(nodes) - 1} other nodes"
