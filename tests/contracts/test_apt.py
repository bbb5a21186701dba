"""apt with only the packages from a bundle."""

import shutil
import subprocess
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.deb.repositories import PACKAGES, package_index
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError

pytestmark = pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="this is no Debian")

RELEASE = "nowhere"
"""No package repository has this release, so packages can only come from the bundle."""


def package(cache: Cache, directory: Path, name: str, version: str, depends: str = "") -> Artifact:
    """A package in the cache, as loaded from a bundle."""
    (directory / name / "DEBIAN").mkdir(parents=True)
    needs = f"Depends: {depends}\n" if depends else ""
    (directory / name / "DEBIAN/control").write_text(
        f"Package: {name}\nVersion: {version}\nArchitecture: amd64\nMaintainer: a@example.com\n{needs}Description: x\n"
    )
    file = directory / f"{name}.deb"
    subprocess.run(["dpkg-deb", "--build", directory / name, file], check=True, capture_output=True)
    ref = ArtifactRef(name, version, ArtifactKind.PACKAGE)
    return cache.add(f"deb {name} {version} amd64 {RELEASE}", ref, file)


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    """The cache after loading a bundle that contains a web server."""
    cache = Cache(tmp_path / "a cache")  # apt's lists of sources are split at spaces
    (tmp_path / "a cache").mkdir()
    debs = [
        package(cache, tmp_path / "a cache", "server", "1:2.0-1", "library (>= 1.5)"),
        package(cache, tmp_path / "a cache", "library", "1.6~rc1+b1"),
    ]
    directory = cache.root / f"bundles/some/packages/{RELEASE}"
    directory.mkdir(parents=True)
    (directory / PACKAGES).write_text(package_index(debs))
    return cache


@pytest.mark.parametrize(
    ("installed", "expected"),
    [
        ({}, [("library", "1.6~rc1+b1"), ("server", "1:2.0-1")]),
        ({"library": "1.7"}, [("server", "1:2.0-1")]),
        ({"library": "1.4"}, [("library", "1.6~rc1+b1"), ("server", "1:2.0-1")]),
    ],
)
def test_missing_packages_are_installed(
    cache: Cache, installed: dict[str, str], expected: list[tuple[str, str]]
) -> None:
    found = fetch_packages(["server"], release=RELEASE, arch="amd64", installed=installed, cache=cache, offline=True)
    assert [(deb.ref.name, deb.ref.version) for deb in found.debs] == expected


def test_a_package_missing_from_the_bundle_is_named(cache: Cache) -> None:
    with pytest.raises(ArtifactError, match=f"packages for {RELEASE}") as caught:
        fetch_packages(["database"], release=RELEASE, arch="amd64", installed={}, cache=cache, offline=True)
    assert "database" in (caught.value.output or "")
