"""The images that objects name, and what their names mean."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Self

DOCKER = "docker.io"
_CONTAINERS = ("containers", "initContainers", "ephemeralContainers")
_SOLVER_FLAG = "--acme-http01-solver-image="
"""cert-manager's controller starts pods with this image for each ACME challenge."""


@dataclass(frozen=True, slots=True)
class ImageName:
    """An image's full name; it has a tag, a digest, or both."""

    registry: str
    repository: str
    tag: str | None
    digest: str | None

    @classmethod
    def parse(cls, text: str) -> Self:
        """Reads a name as containerd does: short ones are Docker Hub's, and without a tag `latest` is meant."""
        name, _, digest = text.partition("@")
        path, colon, tag = name.rpartition(":")
        if not colon or "/" in tag:  # the colon is that of a port
            path, tag = name, ""
        first, slash, rest = path.partition("/")
        if not slash or not ("." in first or ":" in first or first == "localhost"):
            first, rest = DOCKER, path if slash else f"library/{path}"
        return cls(first, rest, tag or (None if digest else "latest"), digest or None)

    @property
    def version(self) -> str:
        """What tells it from others of its repository."""
        return self.tag or self.digest or ""

    @property
    def path(self) -> str:
        """Where it lies in the cluster's own registry: below the name of its own one."""
        return f"{self.registry.replace(':', '_')}/{self.repository}"

    def __str__(self) -> str:
        tag, digest = (f":{self.tag}" if self.tag else ""), (f"@{self.digest}" if self.digest else "")
        return f"{self.registry}/{self.repository}{tag}{digest}"


def images_in(objects: Iterable[Any]) -> Iterator[ImageName]:
    """The images of all pods that the objects describe, wherever these are in them."""
    for item in objects:
        if isinstance(item, dict):
            for key, value in item.items():
                if key in _CONTAINERS and isinstance(value, list):
                    yield from map(ImageName.parse, _named(value))
                elif isinstance(value, dict | list):
                    yield from images_in([value])
        elif isinstance(item, list):
            yield from images_in(item)


def _named(containers: Iterable[Any]) -> Iterator[str]:
    for container in containers:
        if isinstance(container, dict) and isinstance(container.get("image"), str) and container["image"]:
            yield container["image"]
            if isinstance(arguments := container.get("args"), list):
                flags = (flag for flag in map(str, arguments) if flag.startswith(_SOLVER_FLAG))
                yield from (flag.removeprefix(_SOLVER_FLAG) for flag in flags if "$(" not in flag)
