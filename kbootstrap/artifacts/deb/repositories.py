"""Local package repositories, through which apt finds a bundle's packages without a network."""

import os
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote

from kbootstrap.artifacts.artifact import Artifact, with_architecture
from kbootstrap.artifacts.process import run_tool

PACKAGES = "Packages"
"""The package index of a repository. On its own in a directory, it forms a flat repository (sources.list(5))."""
_DEADLINE = 60.0
"""Seconds to read a package's fields, which takes milliseconds."""


def file_name(deb: Artifact) -> str:
    """A package's file name in a repository: without the version's epoch, as in Debian's repositories."""
    return f"{deb.ref.name}_{deb.ref.version.rpartition(':')[2]}.deb"


def package_index(debs: Sequence[Artifact]) -> str:
    """The package index of a repository with these packages. Raises ArtifactError."""
    return "\n".join(_stanza(deb) for deb in debs)


def repository_path(release: str, arch: str) -> str:
    """The directory of the repository for a release (`bookworm`) in a bundle."""
    return f"packages/{with_architecture(release, arch)}"


def loaded_repositories(root: Path, release: str, arch: str) -> tuple[Path, ...]:
    """The repositories for a release (`bookworm`) that were loaded from bundles into the cache at `root`."""
    listings = root.glob(f"bundles/*/{repository_path(release, arch)}/{PACKAGES}")
    return tuple(sorted(listing.parent for listing in listings))


def sources_list_line(repository: Path) -> str:
    """The sources.list line for a repository. Its index was verified when the bundle was loaded."""
    return f"deb [trusted=yes] file:{quote(str(repository))} ./\n"


def _stanza(deb: Artifact) -> str:
    command: list[str | Path] = ["dpkg-deb", "--field", deb.path]
    fields = run_tool(command, deb.path.parent, os.environ, _DEADLINE, subject=str(deb.ref), action="dpkg-deb")
    return f"{fields.rstrip()}\nFilename: ./{file_name(deb)}\nSize: {deb.size}\nSHA256: {deb.sha256}\n"
