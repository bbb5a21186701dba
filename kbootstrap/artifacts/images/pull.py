"""The source for upstream images: crane pulls each from its registry into a file."""

import json
import os
import tarfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kbootstrap.artifacts.archive import add_member
from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.http.failures import DEFAULT_HINT, RequestError, Unavailable
from kbootstrap.artifacts.http.registry import RegistryClient
from kbootstrap.artifacts.http.relay import pull_through_mirrors
from kbootstrap.artifacts.http.transfer import retrying
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.source import ArtifactJob, ProvidedFiles, SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.events import Progress, Sink
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.registry_servers import registry_servers

_HINT = "crane uses the credentials from `docker login` and `podman login`"
_NO_REGISTRY = "check the network and proxy settings, or set a mirror of {} in `containerd.registries`"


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
        name = ImageName.parse(image.reference(job.version))
        return ProvidedFiles(dict.fromkeys(job.names, target), _pull_archive(self.crane, name, target, self.settings))


def image_ref(name: ImageName) -> ArtifactRef:
    """The artifact name and version of an image that is not in the catalog."""
    return ArtifactRef(f"{name.registry}/{name.repository}", name.version, ArtifactKind.IMAGE)


def cached_image(name: ImageName, arch: str, cache: Cache) -> Artifact | None:
    """The archive that `pull_image` has put into the cache, if any."""
    ref = image_ref(name)
    return cache.find({ref: [_key(str(name), arch)]}).get(ref)


def pull_image(name: ImageName, settings: SourceSettings, cache: Cache, crane: Callable[[], Path]) -> Artifact:
    """Pull an image by its tag into the cache, as an archive for `ctr images import`. Raises ArtifactError."""
    key = _key(str(name), settings.arch)
    with cache.work_directory(key.replace("/", "-"), settings.lock_deadline, lambda: None) as work:
        target = work / "image.tar"
        return add_image(name, settings.arch, target, cache, _pull_archive(crane, name, target, settings))


def add_image(name: ImageName, arch: str, archive: Path, cache: Cache, made_from: str) -> Artifact:
    """Put an image's archive into the cache, where `cached_image` finds it."""
    return cache.add(_key(str(name), arch), image_ref(name), archive, reference=str(name), made_from=made_from)


def _key(reference: str, arch: str) -> str:
    return f"pull {reference} {arch}"


def _pull_archive(crane: Callable[[], Path], name: ImageName, target: Path, settings: SourceSettings) -> str:
    """Pull an image as a docker-archive tar, and return its origin. crane is fetched only if a server responds."""

    def attempt(source: ImageName) -> str:
        if source == name:
            _require_response(name, settings)
        _run_crane(crane(), source, target, (f"--platform=linux/{settings.arch}",), settings)
        if source == name:
            return f"pulled from {name.registry}"
        _rename(target, name)
        return f"pulled from {name.registry}, as `containerd.registries` configures it"

    return pull_through_mirrors(name, settings, attempt)


def pull(crane: Path, reference: str, target: Path, options: Sequence[str], settings: SourceSettings) -> None:
    """Pull an image to `target`, in the format that `options` select. Raises Unavailable if the pull fails."""
    name = ImageName.parse(reference)
    pull_through_mirrors(name, settings, lambda source: _run_crane(crane, source, target, options, settings))


def _run_crane(crane: Path, name: ImageName, target: Path, options: Sequence[str], settings: SourceSettings) -> None:
    command: list[str | Path] = [crane, "pull", *options, str(name), target]
    environment, deadline = {**os.environ, **settings.environment}, settings.download_deadline
    run_tool(command, target.parent, environment, deadline, subject=name.repository, action="pulling it", hint=_HINT)


def _require_response(name: ImageName, settings: SourceSettings) -> None:
    """Raise Unavailable if the image's registry cannot be reached. A refusal is left to crane, which may log in."""
    client = RegistryClient(name, registry_servers(name.registry, {})[-1], settings)
    try:
        retrying(settings.retry_pause)(client.require_manifest)
    except RequestError as failure:
        if not failure.responded:
            hint = _NO_REGISTRY.format(name.registry) if failure.hint == DEFAULT_HINT else failure.hint
            raise Unavailable(f"cannot pull {name}: {failure}", hint=hint) from failure


def _rename(archive: Path, name: ImageName) -> None:
    """Set the name under which containerd imports a docker-archive tar."""
    original = archive.rename(archive.with_suffix(".relayed"))
    with tarfile.open(original) as old, tarfile.open(archive, "w") as new:
        for member in old:
            content = old.extractfile(member)
            if content is not None and member.name == "manifest.json":
                tags = [str(replace(name, digest=None))] if name.tag else []
                add_member(new, member.name, json.dumps([{**json.load(content)[0], "RepoTags": tags}]).encode())
            else:
                new.addfile(member, content)
