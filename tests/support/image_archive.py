"""Read a cached image: a docker-archive with one plain layer if it was built, or compressed layers if it was pulled."""

import gzip
import io
import json
import tarfile
from pathlib import Path, PurePosixPath
from typing import Any


def read_config(image: Path) -> dict[str, Any]:
    """The image's configuration."""
    with tarfile.open(image) as archive:
        return json.load(archive.extractfile(_manifest(archive)["Config"]))


def read_layers(image: Path) -> list[bytes]:
    """The uncompressed layers, lowest first."""
    with tarfile.open(image) as archive:
        layers = [archive.extractfile(name).read() for name in _manifest(archive)["Layers"]]
    return [gzip.decompress(layer) if layer.startswith(b"\x1f\x8b") else layer for layer in layers]


def read_file(image: Path, name: str) -> bytes:
    """The content of the topmost regular file with this name, in any directory."""
    for layer in reversed(read_layers(image)):
        with tarfile.open(fileobj=io.BytesIO(layer)) as files:
            for member in files:
                if member.isfile() and PurePosixPath(member.name).name == name:
                    return files.extractfile(member).read()
    raise AssertionError(f"the image {image} has no file named {name}")


def _manifest(archive: tarfile.TarFile) -> dict[str, Any]:
    return json.load(archive.extractfile("manifest.json"))[0]
