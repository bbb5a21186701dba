"""Binaries from the bundles of earlier releases, which have them only inside the distribution's packages."""

import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from kbootstrap.artifacts.artifact import Architecture, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.http.failures import translate_os_errors
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.store.cache import Cache, bundled_key
from kbootstrap.events import Note, Sink

_BINARIES: Mapping[str, str] = frozendict(
    {
        "age": "age",
        "rclone": "rclone",
        "restic": "restic",
        "syncthing": "syncthing",
        "docker-registry": "registry",
        "prometheus-node-exporter": "node_exporter",
    }
)
"""The artifact that replaced each package. A package's binary has the package's name."""
_UPSTREAM_VERSION = re.compile(r"\d+\.\d+\.\d+")
_TIMEOUT = 600.0


def unpack_former_packages(contents: BundleManifest, cache: Cache, emit: Sink) -> None:
    """Cache the binaries in a loaded bundle's packages as substitutes for the pinned ones. Raises ArtifactError.

    They keep their own versions. Only the source `cache` finds them, and only if it lacks the pinned version.
    """
    if shutil.which("dpkg-deb") is None:
        return
    catalogue = load_catalogue()
    release = catalogue.release(catalogue.newest())
    items = [(arch, item) for arch in contents.architectures for item in _of_oldest_release(contents, arch)]
    for arch, item in items:
        pinned = release.ref(_BINARIES[item.name])
        key, version = bundled_key(pinned.name, pinned.version, arch), _UPSTREAM_VERSION.search(item.version)
        if version is None or cache.find({pinned: [key]}):
            continue
        package = ArtifactRef(item.name, item.version, ArtifactKind.PACKAGE)
        with translate_os_errors(item.subject, cache.root), cache.work_directory(item.name, _TIMEOUT, _idle) as work:
            binary = _extract(cache.find({package: item.keys})[package].path, item, work)
            ref = ArtifactRef(pinned.name, version[0], ArtifactKind.BINARY)
            cache.add(key, ref, binary, made_from=f"the package {item.subject}")
        emit(Note(f"the bundle is from an earlier release: {ref} from its package is used if {pinned} is not cached"))


def _of_oldest_release(contents: BundleManifest, arch: str) -> list[BundleItem]:
    """The replaced packages of the distribution release with the oldest libc: their binaries run on the others too."""
    items = (item for item in contents.items if (item.arch or Architecture.AMD64) == arch)
    packages = [item for item in items if item.kind == ArtifactKind.PACKAGE]
    libc = min((item for item in packages if item.name == "libc6"), key=lambda item: item.version, default=None)
    directory = PurePosixPath(libc.path).parent if libc else None
    return [item for item in packages if item.name in _BINARIES and PurePosixPath(item.path).parent == directory]


def _extract(deb: Path, item: BundleItem, work: Path) -> Path:
    command = ["dpkg-deb", "--extract", str(deb), "files"]
    run_tool(command, work, os.environ, _TIMEOUT, subject=item.subject, action="unpacking")
    return work / "files/usr/bin" / item.name


def _idle() -> None:
    """Report nothing while another process unpacks the same package."""
