"""Collect the contents of an air-gap bundle."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.artifacts.artifact import Architecture, Artifact, ArtifactKind
from kbootstrap.artifacts.bundles.contents import BundleItem
from kbootstrap.artifacts.bundles.licences import wheel_license
from kbootstrap.artifacts.store.cache import CachedFile, sha256_of


@dataclass(slots=True)
class BundleBuilder:
    """The files of a bundle and their metadata, keyed by path in the bundle.

    `cached` holds the cache's entries, keyed by digest.
    """

    cached: Mapping[str, Sequence[CachedFile]]
    items: dict[str, BundleItem] = field(default_factory=dict)
    files: dict[str, Path] = field(default_factory=dict)

    def add(self, path: str, artifact: Artifact, licence: str | None = None, arch: str | None = None) -> None:
        """Add a cached artifact to the bundle, at `path`."""
        ref, entries = artifact.ref, self.cached[artifact.sha256]
        item = BundleItem(
            path=path,
            kind=ref.kind,
            name=ref.name,
            version=ref.version,
            sha256=artifact.sha256,
            size=artifact.size,
            keys=tuple(stored.key for stored in entries),
            reference=artifact.reference,
            made_from=entries[0].made_from,
            licence=licence,
            arch=None if arch == Architecture.AMD64 else arch,
        )
        self._put(item, artifact.path)

    def add_wheel(self, file: Path) -> None:
        """Add a Python wheel to the bundle, under `wheels/`."""
        name, version, *_ = file.name.split("-")
        item = BundleItem(
            path=f"wheels/{file.name}",
            kind="wheel",
            name=name.replace("_", "-"),
            version=version,
            sha256=sha256_of(file),
            size=file.stat().st_size,
            licence=wheel_license(file),
        )
        self._put(item, file)

    def add_conda_package(self, path: str, file: Path, licence: str, arch: str) -> None:
        """Add a package of the control machine's Python to the bundle, at `path`."""
        name, version, _build = file.name.rsplit("-", 2)
        item = BundleItem(
            path=path,
            kind=ArtifactKind.PACKAGE,
            name=name,
            version=version,
            sha256=sha256_of(file),
            size=file.stat().st_size,
            licence=licence,
            arch=None if arch == Architecture.AMD64 or file.parent.name == "noarch" else arch,
        )
        self._put(item, file)

    def add_document(self, path: str, content: bytes, work: Path) -> None:
        """Add a generated file, stored in the directory `work` until the bundle is written."""
        file = work / path.replace("/", "~")
        file.write_bytes(content)
        item = BundleItem(path=path, kind="document", name=path, sha256=sha256_of(file), size=len(content))
        self._put(item, file)

    def _put(self, item: BundleItem, file: Path) -> None:
        self.items[item.path], self.files[item.path] = item, file
