"""A cluster from upstream release files and images, with an HTTP proxy as the only internet access."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import ArtifactKind
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.model.versions import Version
from tests.e2e.bed import PROGRAM, Bed
from tests.e2e.conftest import Shared
from tests.e2e.observe import pods, running_units
from tests.e2e.places.configuration import PASSWORD, USER
from tests.e2e.places.outside import Outside, outside

KUBERNETES = Version.parse("1.36.8")
UNPINNED = {"cni-plugins": "1.9.99", "crictl": "1.36.99"}
"""The catalog pins the real archives' digests for its default versions, so the mocks serve other versions."""


@pytest.fixture(scope="module")
def there(shared_cluster: Shared) -> Iterator[tuple[Bed, Outside]]:
    """Five different hosts, which may have had a cluster before, and the mock servers."""
    bed = shared_cluster.bare()
    catalogue = load_catalogue()
    found = get_artifacts(catalogue.release(KUBERNETES).refs(), SourceSettings(images="depot"), default_cache())
    release = catalogue.release(KUBERNETES, {name: Version.parse(text) for name, text in UNPINNED.items()})
    with outside(bed.spec, release, {ref.name: artifact.path for ref, artifact in found.items()}) as opened:
        yield bed, opened
    shared_cluster.remove()


@pytest.fixture(scope="module")
def bed(there: tuple[Bed, Outside]) -> Bed:
    """The desired cluster. This machine trusts only the mocks, and its cache is empty."""
    bed, outside = there
    (bed.directory / "password").touch(0o600)
    (bed.directory / "password").write_text(PASSWORD)
    registries = {
        "registry.k8s.io": {"mirrors": [outside.registry]},
        outside.registry.removeprefix("https://"): {
            "ca_file": str(outside.files.ca),
            "username": USER,
            "password_file": "password",
        },
        "ghcr.io": {"ca_file": str(outside.files.ca)},
    }
    settings = {
        "proxy": {"http": outside.proxy, "username": USER, "password": {"file": "password"}},
        "artifacts": {"source": "release", "images": "registry", "versions": UNPINNED},
        "containerd": {"registries": registries},
    }
    cache_of_packages(bed.directory / "cache")
    environment = {**bed.environment, **trusting(outside, bed.directory / "cache")}
    bed = replace(bed, settings={**bed.settings, **settings}, environment=environment)
    bed.write({})
    return bed


def trusting(outside: Outside, cache: Path) -> dict[str, str]:
    """Return the environment of a machine that trusts only one CA."""
    return {
        "SSL_CERT_FILE": str(outside.files.ca),
        "SSL_CERT_DIR": str(outside.files.directory / "none"),
        "XDG_CACHE_HOME": str(cache),
    }


def cache_of_packages(target: Path) -> None:
    """Seed the new cache with the host packages, which come from this machine's apt sources."""
    own, new = default_cache().root, target / "kbootstrap" / "artifacts"
    index = json.loads((own / "index.json").read_text())
    index["entries"] = {key: entry for key, entry in index["entries"].items() if entry["kind"] == ArtifactKind.PACKAGE}
    shutil.copytree(own / "packages", new / "packages")
    (new / "index.json").write_text(json.dumps(index))
    (new / "sha256").mkdir()
    for entry in index["entries"].values():
        (new / "sha256" / entry["sha256"]).symlink_to(own / "sha256" / entry["sha256"])


@pytest.mark.parametrize("way", ["proxy", "mirror"])
def test_files_are_fetched_through_the_environments_proxy_or_a_mirror(
    there: tuple[Bed, Outside], tmp_path: Path, way: str
) -> None:
    outside = there[1]
    proxy = outside.proxy.replace("//", f"//{USER}:{PASSWORD}@")
    environment = {
        **os.environ,
        **trusting(outside, tmp_path),
        "HTTPS_PROXY": proxy,
        "NO_PROXY": str(there[0].spec.subnet),
    }
    wanted = ["runc", "ctr", "flanneld", f"--kubernetes={KUBERNETES}", "--source=release"]
    if way == "mirror":
        wanted.append(f"--mirror={outside.mirror.replace('//', f'//{USER}:{PASSWORD}@')}")
    fetch = [PROGRAM, "artifacts", "fetch", *wanted]
    done = subprocess.run(fetch, env=environment, capture_output=True, text=True, check=False)
    assert "3 artifacts" in done.stdout, done.stderr
    assert PASSWORD not in done.stdout + done.stderr + (tmp_path / "kbootstrap/artifacts/index.json").read_text()


def test_up_from_files_and_images_of_the_projects(bed: Bed, there: tuple[Bed, Outside]) -> None:
    outcome = bed.run("up").expect(0, "is ready")
    assert PASSWORD not in outcome.text + "".join(path.read_text() for path in bed.directory.glob("state/**/*.jsonl"))
    served = there[1].served()
    assert f"cdn.dl.k8s.io/release/v{KUBERNETES}/bin/linux/amd64/kubelet 200" in served
    assert bed.ready_nodes() == bed.nodes


def test_a_second_up_changes_nothing(bed: Bed) -> None:
    units, containers = running_units(bed), pods(bed)
    bed.run("up").expect(0, "Nothing to change")
    assert (running_units(bed), pods(bed)) == (units, containers)


def test_the_cluster_is_healthy(bed: Bed) -> None:
    bed.run("verify").expect()


def test_an_image_from_behind_the_proxy(bed: Bed, there: tuple[Bed, Outside]) -> None:
    bed.kubectl("run shell --image=ghcr.io/example/shell:1 --restart=Never -- /bin/busybox id -un")
    bed.kubectl("wait pod/shell --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s")
    assert bed.kubectl("logs shell") == "nonroot"
    assert "ghcr.io/v2/example/shell/manifests/1 200" in there[1].served()
