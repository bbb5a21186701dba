"""The bundles of earlier releases have age, rclone and others only as packages."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef, Origin
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.former_packages import unpack_former_packages
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache, bundled_key
from kbootstrap.components.etcd.backup import install_binaries
from kbootstrap.errors import ArtifactError
from kbootstrap.events import ignore
from tests.support.golden import contexts

pytestmark = pytest.mark.skipif(shutil.which("dpkg-deb") is None, reason="dpkg-deb is not installed")

PINNED = load_catalogue().release(load_catalogue().newest()).ref("rclone")
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


def package(cache: Cache, release: str, name: str, version: str) -> BundleItem:
    """Cache a package whose binary holds the name of its release."""
    tree = cache.root / f"{release}-{name}"
    for path, text in {
        "DEBIAN/control": f"Package: {name}\nVersion: {version}\nArchitecture: amd64\n",
        f"usr/bin/{name}": release,
    }.items():
        (tree / path).parent.mkdir(parents=True)
        (tree / path).write_text(text)
    subprocess.run(["dpkg-deb", "-Znone", "--nocheck", "--build", tree], check=True, capture_output=True)
    deb = cache.add(tree.name, ArtifactRef(name, version, ArtifactKind.PACKAGE), Path(f"{tree}.deb"))
    path = f"packages/{release}/{name}.deb"
    return BundleItem(
        path=path, kind=deb.ref.kind, name=name, version=version, sha256=deb.sha256, size=deb.size, keys=(tree.name,)
    )


def rclone_after_loading(cache: Cache) -> Artifact:
    items = (
        *(package(cache, "trixie", "libc6", "2.41-12"), package(cache, "trixie", "rclone", "1.60.1+dfsg-4")),
        *(package(cache, "jammy", "libc6", "2.35-0ubuntu3"), package(cache, "jammy", "rclone", "1.53.3-4ubuntu1")),
    )
    contents = BundleManifest(made_by="kbootstrap", cluster="a", kubernetes=(), arch="amd64", releases=(), items=items)
    unpack_former_packages(contents, cache, ignore)
    return get_artifacts([PINNED], SourceSettings(origin=Origin.CACHE), cache)[PINNED]


def test_the_binary_for_the_oldest_libc_is_used_under_its_own_version(tmp_path: Path) -> None:
    rclone = rclone_after_loading(Cache(tmp_path))
    assert (rclone.ref.version, rclone.path.read_text()) == ("1.53.3", "jammy")


def test_the_pinned_binary_of_a_newer_bundle_is_kept(tmp_path: Path) -> None:
    cache = Cache(tmp_path)
    (tmp_path / "pinned").write_text("pinned")
    cache.add(bundled_key("rclone", PINNED.version, "amd64"), PINNED, tmp_path / "pinned")
    assert rclone_after_loading(cache).path.read_text() == "pinned"


def test_an_rclone_that_ignores_host_keys_is_refused_for_sftp(tmp_path: Path) -> None:
    backup = {"recipients": [RECIPIENT], "targets": {"vault": {"type": "sftp", "path": "/srv"}}}
    ctx = contexts.ctx(contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"backup": backup}), "cp1")
    assert install_binaries(ctx)
    old = replace(ctx, artifacts={**ctx.artifacts, "rclone": rclone_after_loading(Cache(tmp_path))})
    with pytest.raises(ArtifactError, match=r"rclone 1\.53\.3 cannot check the host key"):
        install_binaries(old)


def test_each_architecture_gets_the_restic_of_its_own_package(tmp_path: Path) -> None:
    cache, pinned = Cache(tmp_path), load_catalogue().release(load_catalogue().newest()).ref("restic")
    items = tuple(
        package(cache, arch or "amd64", name, "0.14.0-1").model_copy(update={"arch": arch})
        for arch in ("arm64", None)
        for name in ("libc6", "restic")
    )
    contents = BundleManifest(made_by="", cluster="a", kubernetes=(), arch="arm64,amd64", releases=(), items=items)
    unpack_former_packages(contents, cache, ignore)
    for arch in contents.architectures:
        assert (
            get_artifacts([pinned], SourceSettings(origin=Origin.CACHE, arch=arch), cache)[pinned].path.read_text()
            == arch
        )
