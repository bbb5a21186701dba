"""A bundle's manifest: `bundle.json`, the first file in the archive."""

from typing import Literal

from pydantic import BaseModel, ConfigDict

from kbootstrap.artifacts.artifact import ArtifactKind

FORMAT = 1


class BundleItem(BaseModel):
    """A file in a bundle.

    `sha256` and `size` describe the uncompressed file. `packed` is its size in the bundle, or None if it is only in an
    earlier bundle. `keys` are its cache keys: several if releases share a package, none if it is not cached.
    `arch` is None for amd64, and for files that suit every architecture.
    """

    model_config = ConfigDict(frozen=True)

    path: str
    kind: ArtifactKind | Literal["wheel", "document"]
    name: str
    version: str = ""
    sha256: str
    size: int
    packed: int | None = None
    keys: tuple[str, ...] = ()
    reference: str | None = None
    made_from: str = ""
    licence: str | None = None
    arch: str | None = None

    @property
    def label(self) -> str:
        """The name with the architecture, e.g. `kubelet (arm64)`."""
        return f"{self.name} ({self.arch})" if self.arch else self.name

    @property
    def subject(self) -> str:
        """The display name, e.g. `kubelet 1.36.4`."""
        return f"{self.label} {self.version}".rstrip()


class BundleManifest(BaseModel):
    """A bundle's manifest: what created it, for which cluster, and the files in it.

    `kubernetes` lists versions, `releases` the hosts' distribution releases (`bookworm`). `since` is the manifest
    digest of an earlier bundle whose files this one omits. `arch` separates several architectures by commas, so that
    releases that know only amd64 refuse the bundle.
    """

    model_config = ConfigDict(frozen=True)

    format: int = FORMAT
    made_by: str
    cluster: str
    kubernetes: tuple[str, ...]
    arch: str
    releases: tuple[str, ...]
    since: str | None = None
    items: tuple[BundleItem, ...]

    @property
    def architectures(self) -> list[str]:
        """The architectures of the hosts and the control machine."""
        return self.arch.split(",")

    def to_json(self) -> bytes:
        """Serialize the manifest as JSON; equal manifests give identical bytes."""
        return self.model_dump_json(indent=1, exclude_none=True).encode() + b"\n"
