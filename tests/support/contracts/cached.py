"""The hosts' binaries in this machine's artifact cache."""

import sys
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, local_platform
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.model.versions import Version
from tests.support.e2e.versions import NEWER, lab_release
from tests.support.image_archive import read_config


def programs(name: str) -> dict[Version, Path]:
    """All cached versions that this machine can run, newest first. Skips the test if there is none."""
    cached = [file.artifact for file in default_cache().contents() if file.artifact.ref.name == name]
    found = {Version.parse(one.ref.version): one.path for one in cached if is_native(one)}
    if not found:
        pytest.skip(f"{name} is not in the cache")
    return dict(sorted(found.items(), reverse=True))


def is_native(artifact: Artifact) -> bool:
    """Whether this platform can run an image, by its configuration, or a binary, by its magic number and ELF type."""
    if artifact.ref.kind is ArtifactKind.IMAGE:
        return read_config(artifact.path)["architecture"] == local_platform()[1]
    with artifact.path.open("rb") as file, Path(sys.executable).open("rb") as python:
        header, native = file.read(20), python.read(20)
    return (header[:4], header[18:]) == (native[:4], native[18:])


def version_under_test(name: str) -> Version:
    """The version that `make binaries` caches, so that other suites' versions change no result; else the newest."""
    cached, usual = programs(name), Version.parse(lab_release(NEWER).ref(name).version)
    return usual if usual in cached else max(cached)


def program(name: str) -> Path:
    """The cached file of the version under test."""
    return programs(name)[version_under_test(name)]
