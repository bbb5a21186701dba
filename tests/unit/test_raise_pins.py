"""scripts/raise-pins, on a copy of the files that it edits. A proxy forwards every hostname to a server on loopback."""

import hashlib
import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from kbootstrap.artifacts.catalogue import load_catalogue, load_digests
from kbootstrap.model.reference.topologies import EXAMPLE_VERSION
from kbootstrap.model.versions import Version
from tests.support.artifacts.availability import certificate, proxy, upstream
from tests.support.artifacts.publisher import Publisher

pytestmark = pytest.mark.long
__all__ = ["certificate", "proxy", "upstream"]

ROOT = Path(__file__).parents[2]
FILES = ("scripts/raise-pins", "inventories/*.yml", "kbootstrap/artifacts/*.yml", "kbootstrap/model/*/topologies.py")
RELEASE = load_catalogue().release(Version.parse(EXAMPLE_VERSION))
FLANNEL = RELEASE.versions["flannel"]
DIGEST = hashlib.sha256(b"binary").hexdigest()


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    for file in (file for pattern in FILES for file in ROOT.glob(pattern)):
        copy = tmp_path / "tree" / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    return tmp_path / "tree"


def run(tree: Path, *projects: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(tree / FILES[0]), *projects]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)


def read(tree: Path, name: str) -> Any:
    return yaml.safe_load((tree / f"kbootstrap/artifacts/{name}.yml").read_text())


def contents(tree: Path) -> dict[Path, str]:
    return {file: file.read_text() for file in tree.rglob("*") if file.is_file()}


def later(version: str) -> str:
    return str(replace(Version.parse(version), patch=Version.parse(version).patch + 2))


def publish_flannel(upstream: Publisher, version: str, *architectures: str) -> list[str]:
    names = [f"flannel-v{version}-linux-{arch}.tar.gz" for arch in architectures]
    files = [f"github.com/flannel-io/flannel/releases/download/v{version}/{name}" for name in names]
    release = json.dumps({"assets": [{"name": name, "digest": f"sha256:{DIGEST}"} for name in names]})
    upstream.files |= dict.fromkeys(files, b"binary")
    upstream.files[f"api.github.com/repos/flannel-io/flannel/releases/tags/v{version}"] = release.encode()
    return files


def test_versions_digests_records_and_examples_are_raised_together(tree: Path, upstream: Publisher) -> None:
    expected = read(tree, "catalogue")
    files = publish_flannel(upstream, later(FLANNEL), "amd64", "arm64")
    binaries = [("linux", name) for name, entry in RELEASE.entries.items() if entry.project == "kubernetes"]
    for release in expected["releases"].values():
        release["newest"], release["companions"]["flannel"] = later(release["newest"]), later(FLANNEL)
        for system, name in (*binaries, ("darwin", "kubectl")):
            for arch in ("amd64", "arm64"):
                files.append(f"dl.k8s.io/release/v{release['newest']}/bin/{system}/{arch}/{name}")
                upstream.publish(files[-1], b"binary")
    done = run(tree, "kubernetes", "flannel")
    assert done.returncode == 0, done.stderr
    assert read(tree, "catalogue") == expected
    assert read(tree, "digests") == {**load_digests(), **dict.fromkeys(files, DIGEST)}
    records = read(tree, "publications")["projects"]
    assert {key: record["evidence"] for key, record in records["flannel"].items()} == {later(FLANNEL): "checked"}
    assert records["containerd"] == read(ROOT, "publications")["projects"]["containerd"]
    assert all(later(EXAMPLE_VERSION) in file.read_text() for file in (*tree.glob(FILES[1]), *tree.glob(FILES[3])))
    digests = (tree / "kbootstrap/artifacts/digests.yml").read_text()
    assert run(tree, "flannel").stdout.startswith("next:")
    minor = str(Version(0, Version.parse(FLANNEL).minor + 1, 1))
    publish_flannel(upstream, minor, "amd64")
    assert run(tree, "flannel").stdout.startswith(f"flannel: the next minor release is published, {minor};")
    assert (tree / "kbootstrap/artifacts/digests.yml").read_text() == digests


@pytest.mark.parametrize(
    ("version", "project", "error"),
    [
        (later(FLANNEL), "flannel", "linux-arm64.tar.gz"),
        (FLANNEL, "flannel", "is not the pinned one"),
        (FLANNEL, "flanneld", "unknown project flanneld"),
    ],
)
def test_a_failure_changes_nothing(tree: Path, upstream: Publisher, version: str, project: str, error: str) -> None:
    publish_flannel(upstream, version, "amd64")
    before = contents(tree)
    done = run(tree, project)
    assert done.returncode != 0
    assert error in done.stderr
    assert contents(tree) == before
