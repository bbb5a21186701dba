import json
from pathlib import Path
from unittest.mock import Mock

import pytest
import typer
from typer.testing import CliRunner

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.images.pull import PullSource
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.cli.commands.artifacts import register
from kbootstrap.errors import ArtifactError, InvalidInput
from tests.support.artifacts.publisher import KUBERNETES, Publisher


@pytest.fixture(autouse=True)
def own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def run(*arguments: str) -> str:
    app = typer.Typer()
    register(app)
    return CliRunner().invoke(app, ["artifacts", *arguments], catch_exceptions=False).output


def fetch_kubelet(publisher: Publisher, *options: str) -> str:
    publisher.publish(f"{KUBERNETES}/kubelet", b"kubelet")
    fetch = ("fetch", "kubelet", "--kubernetes", "1.36.4", "--source", "release", "--mirror", publisher.address)
    return run(*fetch, *options)


def test_fetch_then_list(publisher: Publisher) -> None:
    assert "Kubernetes 1.36.4: 1 artifact," in fetch_kubelet(publisher)
    (row,) = json.loads(run("list", "--json"))
    assert (row["name"], row["version"], row["kind"], row["sound"]) == ("kubelet", "1.36.4", "binary", True)
    assert Path(row["path"]).read_bytes() == b"kubelet"
    assert "kubelet" in run("list")


def test_fetch_uses_the_versions_and_the_mirror_of_an_inventory(publisher: Publisher, tmp_path: Path) -> None:
    publisher.publish(f"{KUBERNETES}/kubelet", b"kubelet")
    (tmp_path / "inventory.yml").write_text(
        "apiVersion: kbootstrap/v1\ncluster: {name: one, kubernetes: 1.36.4}\n"
        f"artifacts: {{source: release, mirror: '{publisher.address}'}}\n"
        "hosts: {cp1: {address: 198.18.0.11, roles: [control-plane, worker]}}\n"
    )
    assert "Kubernetes 1.36.4: 1 artifact," in run("fetch", "kubelet", "-i", str(tmp_path / "inventory.yml"))


def test_release_leaves_unavailable_images_to_the_hosts(publisher: Publisher, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PullSource, "provide", Mock(side_effect=Unavailable("no route")))
    assert "1 images are pulled by the hosts" in fetch_kubelet(publisher, "pause")


def test_an_invalid_registry_mirror_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KBOOTSTRAP_REGISTRY_MIRROR", "ftp://mirror")
    with pytest.raises(InvalidInput, match="registry mirror's URL"):
        run("fetch", "--source=cache")


def test_verify_finds_damage(publisher: Publisher) -> None:
    fetch_kubelet(publisher)
    (row,) = json.loads(run("list", "--json"))
    path = Path(row["path"])
    path.chmod(0o644)
    path.write_bytes(b"kubelot")
    with pytest.raises(ArtifactError, match=r"deleted as corrupt: kubelet 1\.36\.4"):
        run("verify")
    assert default_cache().find({ArtifactRef("kubelet", "1.36.4"): ["any"]}) == {}
    assert not path.exists()


def test_an_invalid_version_is_rejected() -> None:
    with pytest.raises(InvalidInput, match="is not a version"):
        run("fetch", "--kubernetes", "newest")


def test_an_unknown_artifact_is_rejected() -> None:
    with pytest.raises(ArtifactError, match="kublet"):
        run("fetch", "kublet")


def test_a_name_may_have_its_own_version(publisher: Publisher) -> None:
    publisher.publish(f"{KUBERNETES}/kubelet", b"kubelet")
    run("fetch", "kubelet=v1.36.4", "--kubernetes", "1.37.1", "--source", "release", "--mirror", publisher.address)
    assert [(row["name"], row["version"]) for row in json.loads(run("list", "--json"))] == [("kubelet", "1.36.4")]
    with pytest.raises(InvalidInput, match="is not a version"):
        run("fetch", "kubelet=")
