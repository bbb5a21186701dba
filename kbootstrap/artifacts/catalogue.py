"""The catalog: what can be installed, in which versions, and where it comes from."""

import os
import re
from collections.abc import Mapping
from datetime import date
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any

import yaml

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.recipes import Project, Recipe, Release
from kbootstrap.artifacts.releases import CatalogueEntry, ReleaseSet
from kbootstrap.errors import ArtifactError, InvalidInput, Problem
from kbootstrap.model.policy.minors import is_next_minor, unsupported_hint
from kbootstrap.model.sections.settings import Companion
from kbootstrap.model.versions import Version

_DIGESTS_VARIABLE = "KBOOTSTRAP_DIGESTS"
_DIGESTS_HINT = f"write one line `HOST/PATH: SHA256` for each file, or unset {_DIGESTS_VARIABLE}"


class UnknownRelease(ArtifactError):
    """A Kubernetes version is not in the catalog; `known` lists the minor versions that are."""

    def __init__(self, version: Version, known: tuple[str, ...]) -> None:
        super().__init__(f"Kubernetes {version} is not in the catalog", hint=unsupported_hint(version, known))
        self.known = known


class Catalogue(Recipe):
    """Releases by Kubernetes minor version, and the projects that their components come from."""

    releases: Mapping[str, Release]
    end_of_life: Mapping[str, Mapping[str, date]]
    projects: Mapping[str, Project]

    def release(
        self, version: Version, others: Mapping[Companion, Version] | None = None, *, allow_next_minor: bool = False
    ) -> ReleaseSet:
        """The component versions for a Kubernetes version; any patch of a known minor version is accepted.

        `others` overrides versions by project name. With `allow_next_minor`, the minor version after the newest gets
        the newest one's components. Raises UnknownRelease.
        """
        untested = allow_next_minor and is_next_minor(version, self.releases)
        release = self.releases.get((self.newest() if untested else version).series)
        if release is None:
            raise UnknownRelease(version, tuple(self.releases))
        wanted: dict[str, str] = {project: str(other) for project, other in (others or {}).items()}
        return ReleaseSet({"kubernetes": str(version), **release.companions, **wanted}, self.entries())

    def newest(self) -> Version:
        """The newest tested Kubernetes version."""
        return max(Version.parse(release.newest) for release in self.releases.values())

    def nearest(self, version: Version) -> Release:
        """The release of a Kubernetes version; for one outside the catalog, the oldest or the newest."""
        return min(self.releases.values(), key=lambda release: abs(Version.parse(release.newest).minor - version.minor))

    def end_of(self, project: str, version: Version) -> date | None:
        """The end of life of a version's minor release, if its project has announced one."""
        return self.end_of_life.get(project, {}).get(version.series)

    def entries(self) -> dict[str, CatalogueEntry]:
        """Return the catalog entry of every binary and image, by artifact name."""
        return {entry.name: entry for name, project in self.projects.items() for entry in _entries(name, project)}

    def project_of(self, ref: ArtifactRef) -> str:
        """The name of the project that an artifact comes from."""
        entry = self.entries().get(ref.name)
        if entry is None or entry.kind is not ref.kind:
            raise ArtifactError(f"the catalog has no {ref.kind} {ref.name!r}")
        return entry.project


def _entries(name: str, project: Project) -> list[CatalogueEntry]:
    if project.image is not None:
        reference = f"{project.image.repository}:{project.image.tag}"
        return [CatalogueEntry(name, name, project.kind, reference, project.optional)]
    commands = project.go.commands if project.go else {}
    return [CatalogueEntry(command, name, project.kind, None, project.optional) for command in commands]


@cache
def load_catalogue() -> Catalogue:
    """Read the catalog that ships with the package."""
    return Catalogue.model_validate(_read("catalogue.yml"))


def load_digests() -> Mapping[str, str]:
    """Return the pinned SHA-256 digests, by download URL without the scheme.

    The file in KBOOTSTRAP_DIGESTS adds to and overrides those that ship with kbootstrap. Raises InvalidInput if it is
    missing or malformed.
    """
    file = os.environ.get(_DIGESTS_VARIABLE)
    return {**(_read("digests.yml") or {}), **(_read_digests(file) if file else {})}


def _read_digests(file: str) -> dict[str, str]:
    subject = f"{file} ({_DIGESTS_VARIABLE})"
    try:
        with Path(file).open("rb") as stream:
            entries = yaml.load(stream, Loader=yaml.BaseLoader) or {}  # noqa: S506 - it makes only strings
    except OSError as error:
        hint = f"correct the path, or unset {_DIGESTS_VARIABLE}"
        raise InvalidInput(f"cannot read {subject}: {error.strerror}", hint=hint) from error
    except yaml.YAMLError as error:
        raise InvalidInput(f"{subject} is not valid YAML: {error}", hint=_DIGESTS_HINT) from error
    if not isinstance(entries, dict):
        raise InvalidInput(f"{subject} is not a mapping of URLs to digests", hint=_DIGESTS_HINT)
    problems = []
    for address, digest in entries.items():
        if not re.fullmatch(r"[\w.-]+/\S+", address):
            problems.append(Problem(f"{address} is not a download URL without its scheme", file))
        if not re.fullmatch(r"[0-9a-fA-F]{64}", str(digest)):
            problems.append(Problem(f"the digest of {address} is not 64 hexadecimal digits", file))
    if problems:
        raise InvalidInput(f"{subject} has invalid entries", problems, hint=_DIGESTS_HINT)
    return {address: digest.lower() for address, digest in entries.items()}


def _read(name: str) -> Any:  # noqa: ANN401 - pydantic checks it
    text = files(__package__).joinpath(name).read_text(encoding="utf-8")
    return yaml.load(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506 - both are safe
