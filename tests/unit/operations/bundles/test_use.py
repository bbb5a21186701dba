"""A bundle that does not match the inventory is rejected before any host is contacted."""

from itertools import product
from pathlib import Path

import pytest

from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.writing import write_bundle
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.source import ArtifactJob, SourceSettings
from kbootstrap.artifacts.store.cache import default_cache, sha256_of
from kbootstrap.errors import ArtifactError
from kbootstrap.events import ignore
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.bundles.use import use_bundle
from kbootstrap.planning.artifacts import fetch_artifacts, release_of, wanted_artifacts
from tests.support.golden import contexts


@pytest.fixture(autouse=True)
def _private_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture
def cluster() -> Cluster:
    return contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"addons": {"metrics-server": {}}})


def bundle_for(
    cluster: Cluster, directory: Path, *, without: str = "", arch: str = "amd64", former_keys: bool = False
) -> Path:
    """A bundle with a file for each artifact, under the keys that a build gives."""
    catalogue, source = load_catalogue(), BuildSource(SourceSettings())
    items, files = [], {}
    for ref, one in product(wanted_artifacts(cluster), arch.split(",")):
        project = catalogue.project_of(ref)
        job = ArtifactJob(project, catalogue.projects[project], ref.version, (ref.name,), one)
        key = f"{source.key(job, ref.name)}{'-of-a-former-recipe' * former_keys}"
        file = directory / f"{ref.name}-{one}"
        file.write_text(f"{ref} {one}")
        if ref.name != without:
            items.append(
                BundleItem(path=file.name, kind=ref.kind, name=ref.name, version=ref.version, sha256=sha256_of(file),
                     size=file.stat().st_size, keys=(key,), arch=None if one == "amd64" else one)
            )  # fmt: skip
            files[file.name] = file
    contents = BundleManifest(
        made_by="kbootstrap 0.1.0", cluster="a", kubernetes=("1.36.4",), arch=arch, releases=(), items=tuple(items)
    )
    write_bundle(directory / "a.bundle", contents, files, directory, ignore)
    return directory / "a.bundle"


def test_all_artifacts_come_from_the_bundle(cluster: Cluster, tmp_path: Path) -> None:
    supplied = use_bundle(cluster, bundle_for(cluster, tmp_path), (), ignore)
    artifacts = supplied.settings.artifacts
    assert (artifacts.source, artifacts.images, artifacts.packages) == ("cache", "control-machine", "control-machine")
    assert {one.artifact.ref for one in default_cache().contents()} == set(wanted_artifacts(cluster))


def test_bundle_from_an_earlier_release_overrides_default_versions(cluster: Cluster, tmp_path: Path) -> None:
    def with_versions(**versions: str) -> Cluster:
        return contexts.cluster(cluster.hosts, {"addons": {"traefik": {}}, "artifacts": {"versions": versions}})

    earlier, notes = bundle_for(with_versions(runc="1.5.2", traefik="3.6.12"), tmp_path, former_keys=True), []
    release = release_of(use_bundle(with_versions(), earlier, (), notes.append))
    assert (release.versions["runc"], release.versions["traefik"]) == ("1.5.2", "3.6.12")
    assert any("runc 1.5.2, traefik 3.6.12" in getattr(note, "text", "") for note in notes)
    with pytest.raises(ArtifactError, match=r"not in the cache: runc 1\.5\.3"):
        use_bundle(with_versions(runc="1.5.3"), earlier, (), ignore)


def test_a_bundle_that_lacks_an_image(cluster: Cluster, tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match=r"a different inventory: not in the cache: metrics-server 0\.") as caught:
        use_bundle(cluster, bundle_for(cluster, tmp_path, without="metrics-server"), (), ignore)
    assert "bundle create" in (caught.value.hint or "")


def test_an_earlier_bundle_may_lack_the_image_of_the_auth_proxies(cluster: Cluster, tmp_path: Path) -> None:
    with_logs = contexts.cluster(cluster.hosts, {"addons": {"logs": {}}})
    use_bundle(with_logs, bundle_for(with_logs, tmp_path, without="vmauth"), (), ignore)
    cached = {one.artifact.ref for one in default_cache().contents()}
    assert [ref.name for ref in wanted_artifacts(with_logs) if ref not in cached] == ["vmauth"]


def test_a_bundle_for_another_architecture(cluster: Cluster, tmp_path: Path) -> None:
    supplied = use_bundle(cluster, bundle_for(cluster, tmp_path), (), ignore)
    with pytest.raises(ArtifactError, match="linux/arm64") as caught:
        fetch_artifacts(supplied, release_of(cluster).refs("kubelet"), "arm64", ignore)
    assert "bundle that was created with `--arch arm64`" in (caught.value.hint or "")


def test_a_bundle_for_two_architectures(cluster: Cluster, tmp_path: Path) -> None:
    supplied = use_bundle(cluster, bundle_for(cluster, tmp_path, arch="amd64,arm64", former_keys=True), (), ignore)
    ref = release_of(cluster).ref("kubelet")
    for arch in ("amd64", "arm64"):
        assert fetch_artifacts(supplied, [ref], arch, ignore)[ref].path.read_text() == f"{ref} {arch}"


def test_a_bundle_that_should_be_signed(cluster: Cluster, tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match="is not signed"):
        use_bundle(cluster, bundle_for(cluster, tmp_path), ("ssh-ed25519 AAAA",), ignore)
