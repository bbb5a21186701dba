"""The interface of an artifact source, and the settings that select one."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol, Self

from kbootstrap.artifacts.artifact import ArtifactRef, Origin
from kbootstrap.artifacts.recipes import Download, Project
from kbootstrap.events import Sink
from kbootstrap.model.sections.registries import Registry


@dataclass(frozen=True, slots=True)
class SourceSettings:
    """Where to get artifacts, and the timeouts in seconds for downloading and building them.

    `mirror` is a base URL that serves the release files by hostname and path, e.g.
    `http://mirror.example/k8s` for `http://mirror.example/k8s/dl.k8s.io/release/…`.
    """

    origin: Origin = Origin.AUTO
    mirror: str | None = field(default=None, repr=False)
    registries: Mapping[str, Registry] = field(default_factory=dict, repr=False)
    """The mirrors, CAs and credentials of image registries, as in the inventory's `containerd.registries`."""
    may_build: bool = True
    """Whether a failed download falls back to a build."""
    proxy: str | None = field(default=None, repr=False)
    """The HTTP proxy for downloads; `no_proxy` lists the hosts that bypass it, as in NO_PROXY. If None, the
    environment's proxy settings apply."""
    no_proxy: tuple[str, ...] = ()
    arch: str = "amd64"
    os: str = "linux"
    connect_timeout: float = 10.0
    stall_timeout: float = 120.0
    """Long, because a caching mirror may fetch a whole file before it sends the first byte."""
    download_deadline: float = 1800.0
    build_deadline: float = 3600.0
    lock_deadline: float = 3600.0
    retry_pause: float = 1.0

    def scaled(self, factor: float) -> Self:
        """Return the settings with the network timeouts multiplied by `factor`."""
        return replace(
            self,
            connect_timeout=self.connect_timeout * factor,
            stall_timeout=self.stall_timeout * factor,
            download_deadline=self.download_deadline * factor,
        )

    @property
    def environment(self) -> dict[str, str]:
        """The proxy environment variables for subprocesses; empty if the inherited ones apply."""
        if self.proxy is None:
            return {}
        return {"HTTP_PROXY": self.proxy, "HTTPS_PROXY": self.proxy, "NO_PROXY": ",".join(self.no_proxy)}


@dataclass(frozen=True, slots=True)
class ArtifactJob:
    """Files of one project, version and platform that are downloaded or built together."""

    project_name: str
    project: Project
    version: str
    names: tuple[str, ...]
    arch: str
    os: str = "linux"

    @property
    def subject(self) -> str:
        """The display name, e.g. `kubernetes 1.36.4`, or `kubernetes 1.36.4 (linux/arm64)` for another platform."""
        platform = "" if (self.os, self.arch) == ("linux", "amd64") else f" ({self.os}/{self.arch})"
        return f"{self.project_name} {self.version}{platform}"

    @property
    def download(self) -> Download | None:
        """Where the job's files are published; None unless all of them are, for its operating system."""
        download = {"linux": self.project.download, "darwin": self.project.darwin}.get(self.os)
        return None if download and download.only and not set(self.names) <= set(download.only) else download

    def ref(self, name: str) -> ArtifactRef:
        """Return the reference to the job's artifact `name`, in the job's version."""
        return ArtifactRef(name, self.version, self.project.kind)


@dataclass(frozen=True, slots=True)
class ProvidedFiles:
    """The files that a source has downloaded or built, by artifact name; `made_from` describes their origin."""

    files: Mapping[str, Path]
    made_from: str


class Source(Protocol):
    """A source of artifacts: it downloads, pulls or builds their files."""

    def key(self, job: ArtifactJob, name: str) -> str | None:
        """The cache key of one of the job's files, derived from its inputs; None if this source does not have it."""

    def provide(self, job: ArtifactJob, work: Path, emit: Sink) -> ProvidedFiles:
        """Write the job's files under `work`.

        They are verified against their digests, where those are published. Raises ArtifactError.
        """
