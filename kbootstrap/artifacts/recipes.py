"""The schema of the catalog's data file: how to download or build each project's files."""

from collections.abc import Mapping
from typing import Annotated, Literal

from pydantic import BaseModel, BeforeValidator, ConfigDict

from kbootstrap.artifacts.artifact import ArtifactKind

_Text = Annotated[str, BeforeValidator(str)]
"""A version may look like a number to YAML."""
_OneOrMore = Annotated[tuple[str, ...], BeforeValidator(lambda value: (value,) if isinstance(value, str) else value)]


class Recipe(BaseModel):
    """Base class of the catalog's models: immutable, and an unknown key is an error."""

    model_config = ConfigDict(frozen=True, extra="forbid")


class Download(Recipe):
    """A published file: its address without the scheme, where its digest is published, and what is in it.

    The addresses in `digest` are tried in order; without any, the file is used only when its digest is pinned.
    `member` is a path inside an archive, or `.` for the content of a bzip2 file; without it the file itself is the
    binary. `only` lists the binaries that are published, if not all are.
    """

    file: str
    digest: _OneOrMore = ()
    member: str | None = None
    only: tuple[str, ...] = ()


class _FromModule(Recipe):
    """Something built from a Go module; `source_versions` maps the project's version to the module's, where
    they differ."""

    module: str
    source_versions: Mapping[str, str] = {}

    def module_version(self, version: str) -> str:
        """Return the Go module version, without its leading `v`, that contains this version of the project."""
        return self.source_versions.get(version, version)


class GoBuild(_FromModule):
    """How to build binaries from a Go module.

    `commands` maps a binary's name to its package; `also` lists modules required at the same version; `stamp` maps
    linker variables to values; `static_c` links C libraries statically, and `libraries` names their Debian packages,
    which a cross build unpacks; `without` lists directories to remove from the module, with their imports; `missing`
    holds files to add to the module or replace in it, such as pages that upstream builds separately.
    """

    commands: Mapping[str, str]
    also: tuple[str, ...] = ()
    stamp: Mapping[str, str] = {}
    tags: tuple[str, ...] = ()
    static_c: bool = False
    libraries: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    missing: Mapping[str, str] | None = None


class CBuild(_FromModule):
    """One C file in a Go module's tree, compiled to a static binary."""

    source: str
    define: Mapping[str, str] = {}


class DebianFile(Recipe):
    """A binary in a Debian package; `file` is the end of its path."""

    package: str
    file: str


class Image(Recipe):
    """How to build an image from a project's single binary: the entry point, at `path` or by default `/NAME`.

    With `ca_certificates`, a built image gets this machine's trusted CAs, for a binary that connects to public servers.
    """

    repository: str
    tag: str = "{version}"
    path: str | None = None
    user: str = ""
    command: tuple[str, ...] = ()
    ca_certificates: Literal[True] | None = None  # None keeps it out of the cache keys of other images

    def reference(self, version: str) -> str:
        """The image's name in a registry, e.g. `registry.k8s.io/pause:3.10.2`."""
        return f"{self.repository}:{self.tag.format(version=version)}"


class Project(Recipe):
    """How to download or build one upstream project. With `image`, its artifact is an image of the same name.

    `download` is for Linux, `darwin` for a Mac as the control machine. `licence` is its SPDX identifier; nearly all
    projects around Kubernetes use the default.
    """

    download: Download | None = None
    darwin: Download | None = None
    go: GoBuild | None = None
    c: CBuild | None = None
    debian: DebianFile | None = None
    image: Image | None = None
    optional: bool = False
    licence: str = "Apache-2.0"

    @property
    def kind(self) -> ArtifactKind:
        """The kind of the project's artifacts."""
        return ArtifactKind.BINARY if self.image is None else ArtifactKind.IMAGE


class Release(Recipe):
    """The catalog entry of a Kubernetes minor version: the newest tested patch, and the other projects' versions."""

    newest: _Text
    companions: Mapping[str, _Text]
