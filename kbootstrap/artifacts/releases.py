"""The set of component versions that is installed with a Kubernetes version."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef
from kbootstrap.errors import ArtifactError


@dataclass(frozen=True, slots=True)
class CatalogueEntry:
    """An artifact in the catalog: its project and, for an image, the pattern of its reference."""

    name: str
    project: str
    kind: ArtifactKind
    reference: str | None = None
    optional: bool = False


@dataclass(frozen=True, slots=True)
class ReleaseSet:
    """A Kubernetes version and the versions of everything that goes with it, all without a leading `v`."""

    versions: Mapping[str, str]
    """Versions by project name in the catalog. The name of one of a project's binaries overrides it for that one."""
    entries: Mapping[str, CatalogueEntry] = field(repr=False, compare=False)

    @property
    def kubernetes(self) -> str:
        """The version of Kubernetes."""
        return self.versions["kubernetes"]

    @property
    def etcd(self) -> str:
        """The version of etcd."""
        return self.versions["etcd"]

    def ref(self, name: str) -> ArtifactRef:
        """The artifact of that name (`kubelet`, `etcdctl`, `bridge`, `pause` …) in this set's version."""
        entry = self._entry(name)
        return ArtifactRef(name, self.versions.get(name) or self.versions[entry.project], entry.kind)

    def refs(self, *names: str) -> tuple[ArtifactRef, ...]:
        """Return the named artifacts in this set's versions; by default, all required binaries and images."""
        wanted = names or [entry.name for entry in self.entries.values() if not entry.optional]
        return tuple(self.ref(name) for name in wanted)

    def images(self, *names: str) -> tuple[ArtifactRef, ...]:
        """Return the images among the named artifacts; by default, all required images."""
        return tuple(ref for ref in self.refs(*names) if ref.kind is ArtifactKind.IMAGE)

    def image_reference(self, name: str) -> str:
        """An image's name in a registry, e.g. `registry.k8s.io/pause:3.10.2`; the image need not be cached."""
        entry = self._entry(name)
        if entry.reference is None:
            raise ArtifactError(f"{name} is a {entry.kind}, not an image")
        return entry.reference.format(version=self.versions[entry.project])

    def _entry(self, name: str) -> CatalogueEntry:
        entry = self.entries.get(name)
        if entry is None:
            known = ", ".join(sorted(self.entries))
            raise ArtifactError(f"the catalog has no artifact {name!r}", hint=f"it has: {known}")
        return entry
