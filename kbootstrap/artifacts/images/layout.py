"""Caches upstream images as OCI layouts, a format that preserves their digests when they are copied."""

import hashlib
import json
import tarfile
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kbootstrap.artifacts.archive import add_member
from kbootstrap.artifacts.artifact import Architecture, Artifact
from kbootstrap.artifacts.images.pull import image_ref, pull
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.model.objects.images import ImageName

LOCK_SECONDS = 1800
"""Timeout for waiting on another process that is pulling the same image."""
_INDEX = "index.json"
_INDEX_TYPE = "application/vnd.oci.image.index.v1+json"


@dataclass(frozen=True, slots=True)
class PublishedImage:
    """An image, the digest of its manifest, and its files: an OCI layout in a tar."""

    name: ImageName
    digest: str
    archive: Artifact


def cached_layouts(
    names: Collection[ImageName], architectures: Collection[str], cache: Cache
) -> tuple[PublishedImage, ...]:
    """Look up the images in the cache. Raises ArtifactError that lists all missing ones.

    A multi-platform image is preferred, so that a run that reaches only some nodes does not push a narrower one.
    """
    archives = {
        name: _cached(name, tuple(Architecture), cache) or _cached(name, architectures, cache) for name in names
    }
    missing = [str(name) for name, archive in archives.items() if archive is None]
    if missing:
        options = " ".join(f"--arch {arch}" for arch in sorted(architectures))
        raise ArtifactError(
            f"these images are not in the cache: {', '.join(missing)}",
            hint=f"create the bundle with this inventory and `{options}`",
        )
    return tuple(PublishedImage(name, _digest(archive.path), archive) for name, archive in archives.items() if archive)


def pull_layouts(
    names: Collection[ImageName], architectures: Collection[str], settings: SourceSettings, cache: Cache, crane: Path
) -> tuple[PublishedImage, ...]:
    """Return the images for exactly these architectures, pulling the uncached ones. Raises ArtifactError."""
    images = []
    for name in names:
        lock_name = _cache_key(name, architectures).replace("/", "-")
        with cache.work_directory(lock_name, LOCK_SECONDS, lambda: None) as work:
            archive = _cached(name, architectures, cache) or _pull(name, architectures, settings, cache, crane, work)
        images.append(PublishedImage(name, _digest(archive.path), archive))
    return tuple(images)


def _cached(name: ImageName, architectures: Collection[str], cache: Cache) -> Artifact | None:
    ref = image_ref(name)
    return cache.find({ref: [_cache_key(name, architectures)]}).get(ref)


def _cache_key(name: ImageName, architectures: Collection[str]) -> str:
    return f"layout {name} {','.join(sorted(architectures))}"


def _pull(
    name: ImageName, architectures: Collection[str], settings: SourceSettings, cache: Cache, crane: Path, work: Path
) -> Artifact:
    """Pull an image. A digest may refer to a multi-architecture index, which is complete only with all its images."""
    layout, archive = work / "layout", work / "image.tar"
    for options in [()] if name.digest else [(f"--platform=linux/{arch}",) for arch in sorted(architectures)]:
        pull(crane, str(name), layout, ("--format=oci", *options), settings)  # crane appends to a layout
    _combine_platforms(layout)
    with tarfile.open(archive, "w") as tar:
        files = (file for file in layout.rglob("*") if file.is_file())
        for file in sorted(files, key=lambda file: (file.name != _INDEX, file)):  # the index is read without the rest
            add_member(tar, str(file.relative_to(layout)), file)
    made_from = f"pulled from {name.registry}"
    key = _cache_key(name, architectures)
    return cache.add(key, image_ref(name), archive, reference=str(name), made_from=made_from)


def _combine_platforms(layout: Path) -> None:
    """Replace several images in a layout with one multi-platform image."""

    def blob(digest: str) -> Path:
        return layout / "blobs" / digest.replace(":", "/")

    def with_platform(image: dict[str, Any]) -> dict[str, Any]:
        config = json.loads(blob(json.loads(blob(image["digest"]).read_bytes())["config"]["digest"]).read_bytes())
        return {**image, "platform": {key: config[key] for key in ("os", "architecture", "variant") if key in config}}

    listing = json.loads((layout / _INDEX).read_bytes())
    # For an image that has only one platform, crane pulls that one each time.
    images = list({image["digest"]: image for image in listing["manifests"]}.values())
    if len(images) > 1:
        manifests = [with_platform(image) for image in images]
        index = json.dumps({"schemaVersion": 2, "mediaType": _INDEX_TYPE, "manifests": manifests}).encode()
        digest = f"sha256:{hashlib.sha256(index).hexdigest()}"
        blob(digest).write_bytes(index)
        images = [{"mediaType": _INDEX_TYPE, "size": len(index), "digest": digest}]
    if images != listing["manifests"]:
        (layout / _INDEX).write_text(json.dumps({**listing, "manifests": images}))


def _digest(archive: Path) -> str:
    with tarfile.open(archive) as tar:
        index = tar.extractfile(_INDEX)
        return str(json.loads(index.read())["manifests"][0]["digest"]) if index else ""
