"""Artifacts that can be installed on a host: references and cached files."""

import platform
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

ARCHITECTURES: Mapping[str, str] = {"x86_64": "amd64", "aarch64": "arm64"}
"""The architecture names that Go, Debian and registries use, by `uname -m` name."""
MACHINES: Mapping[str, str] = {arch: machine for machine, arch in ARCHITECTURES.items()}
"""The `uname -m` names, by Go architecture name."""


class Architecture(StrEnum):
    """A supported CPU architecture, by its Go name."""

    AMD64 = "amd64"
    ARM64 = "arm64"


def with_architecture(name: str, arch: str | None) -> str:
    """Append the architecture to the name of a file or directory, unless it is the default, amd64."""
    return name if arch in (None, Architecture.AMD64) else f"{name}-{arch}"


def local_platform() -> tuple[str, str]:
    """This machine's operating system and architecture as Go names them, e.g. `darwin` and `arm64`."""
    machine = platform.machine()
    return platform.system().lower(), ARCHITECTURES.get(machine, machine)


class Origin(StrEnum):
    """Where artifacts may come from."""

    AUTO = "auto"
    """The cache, else upstream releases; a build only if the download has failed."""
    RELEASE = "release"
    """The upstream download URLs, or a mirror of them."""
    BUILD = "build"
    """Go modules, with the local Go toolchain."""
    CACHE = "cache"
    """Only what is in the cache already."""


class ArtifactKind(StrEnum):
    """The type of an artifact's file."""

    BINARY = "binary"
    """One executable file."""
    IMAGE = "image"
    """A container image as a docker-archive tar, ready for `ctr images import`."""
    PACKAGE = "package"
    """An operating-system package (.deb)."""
    CHART = "chart"
    """A packed Helm chart."""
    MANIFEST = "manifest"
    """A file of Kubernetes objects."""


@dataclass(frozen=True, slots=True)
class ArtifactRef:
    """An artifact by name, e.g. `kubelet` `1.36.4`; versions have no leading `v`."""

    name: str
    version: str
    kind: ArtifactKind = ArtifactKind.BINARY

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


@dataclass(frozen=True, slots=True)
class Artifact:
    """A file in the cache, ready to be copied to a host, with its verified digest.

    `reference` is an image's name in a registry, e.g. `registry.k8s.io/pause:3.10.2`, else None. `origin` tells the
    user where the file comes from.
    """

    ref: ArtifactRef
    sha256: str
    size: int
    path: Path
    reference: str | None = None
    origin: str = field(default="", compare=False)
    is_cached: bool = True
    """False if `path` is the user's own file, which must never be deleted."""

    @property
    def description(self) -> str:
        """The size, digest and origin, as a plan shows them."""
        return f"{self.size:,} bytes, sha256 {self.sha256}\n{self.origin}".rstrip()
