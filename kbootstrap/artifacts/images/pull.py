"""The source for upstream images: crane pulls each from its registry into a file."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.source import ArtifactJob, ProvidedFiles, SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Progress, Sink
from kbootstrap.model.objects.images import ImageName

_HINT = "crane uses the credentials from `docker login` and `podman login`"


@dataclass(frozen=True, slots=True)
class PullSource:
    """Pulls images with `crane`, which is fetched when the first image needs it."""

    settings: SourceSettings
    crane: Callable[[], Path]

    def key(self, job: ArtifactJob, name: str) -> str | None:
        """The cache key: the image reference and the architecture."""
        image = job.project.image
        return _key(image.reference(job.version), job.arch) if image else None

    def provide(self, job: ArtifactJob, work: Path, emit: Sink) -> ProvidedFiles:
        """Pull the job's image. Raises Unavailable if the pull fails."""
        image = job.project.image
        if image is None:
            raise Unavailable(f"cannot pull {job.subject} from a registry: it is not an image")
        emit(Progress(job.subject, 0, None, "steps"))
        target = work / "image.tar"
        pull(self.crane(), image.reference(job.version), target, (f"--platform=linux/{job.arch}",), self.settings)
        return ProvidedFiles(dict.fromkeys(job.names, target), f"pulled from {image.repository.split('/', 1)[0]}")


def image_ref(name: ImageName) -> ArtifactRef:
    """The artifact name and version of an image that is not in the catalog."""
    return ArtifactRef(f"{name.registry}/{name.repository}", name.version, ArtifactKind.IMAGE)


def cached_image(name: ImageName, arch: str, cache: Cache) -> Artifact | None:
    """The archive that `pull_image` has put into the cache, if any."""
    ref = image_ref(name)
    return cache.find({ref: [_key(str(name), arch)]}).get(ref)


def pull_image(name: ImageName, settings: SourceSettings, cache: Cache, crane: Path) -> Artifact:
    """Pull an image by its tag into the cache, as an archive for `ctr images import`. Raises ArtifactError."""
    key = _key(str(name), settings.arch)
    with cache.work_directory(key.replace("/", "-"), settings.lock_deadline, lambda: None) as work:
        target = work / "image.tar"
        pull(crane, str(name), target, (f"--platform=linux/{settings.arch}",), settings)
        return add_image(name, settings.arch, target, cache, made_from=f"pulled from {name.registry}")


def add_image(name: ImageName, arch: str, archive: Path, cache: Cache, made_from: str) -> Artifact:
    """Put an image's archive into the cache, where `cached_image` finds it."""
    return cache.add(_key(str(name), arch), image_ref(name), archive, reference=str(name), made_from=made_from)


def _key(reference: str, arch: str) -> str:
    return f"pull {reference} {arch}"


def pull(crane: Path, reference: str, target: Path, options: Sequence[str], settings: SourceSettings) -> None:
    """Pull an image to `target`, by default as a docker-archive tar. Raises Unavailable if the pull fails."""
    command: list[str | Path] = [crane, "pull", *options, reference, target]
    environment, deadline = {**os.environ, **settings.environment}, settings.download_deadline
    try:
        run_tool(command, target.parent, environment, deadline, subject=reference, action="pulling it", hint=_HINT)
    except ArtifactError as error:
        raise Unavailable(error.message, command=error.command, output=error.output, hint=error.hint) from error
