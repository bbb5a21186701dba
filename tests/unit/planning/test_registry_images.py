"""Which images are fetched for the in-cluster registry, and how they get into the cache."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.model.sections.settings import Settings
from kbootstrap.planning.registry_images import user_images
from tests.support.golden.contexts import TOPOLOGIES

DIGEST = f"sha256:{'a' * 64}"
PODS = [{"kind": "Pod", "spec": {"containers": [{"image": name} for name in ("redis:8", "sent:1", f"app@{DIGEST}")]}}]
SENT = ["docker.io/library/sent:1"]
CRANE = """\
#!/bin/sh
# crane pull [OPTIONS] NAME DIRECTORY
echo "$*" >>{log}
for directory; do name=$before; before=$directory; done
mkdir -p "$directory/blobs"
printf '{{"manifests": [{{"digest": "sha256:of-%s"}}]}}' "$name" >"$directory/index.json"
"""


def images(directory: Path, *, registry: dict[str, object], crane: Path | None = None):
    cluster = replace(TOPOLOGIES["vip"], settings=Settings.model_validate({"registry": registry}))
    return user_images(cluster, {"shop": tuple(PODS)}, None, SENT, ["amd64"], Cache(directory / "cache"), crane)


@pytest.fixture
def crane(tmp_path: Path) -> Path:
    program = tmp_path / "crane"
    program.write_text(CRANE.format(log=tmp_path / "log"))
    program.chmod(0o755)
    return program


ON = {"users": {"ci": {"file": "/password"}}, "images": ["quay.io/operator/agent:2"]}


def test_images_are_pulled_once_with_all_platforms_if_pinned_by_digest(tmp_path: Path, crane: Path) -> None:
    found = images(tmp_path, registry=ON, crane=crane)
    names = ["quay.io/operator/agent:2", "docker.io/library/redis:8", f"docker.io/library/app@{DIGEST}"]
    assert [str(image.name) for image in found] == names
    assert [image.digest for image in found] == [f"sha256:of-{name}" for name in names]
    pulls = (tmp_path / "log").read_text().splitlines()
    assert ["--platform=linux/amd64" in pull for pull in pulls] == [True, True, False]
    assert images(tmp_path, registry=ON, crane=crane) == found
    assert images(tmp_path, registry=ON) == found
    assert len((tmp_path / "log").read_text().splitlines()) == 3


def test_all_missing_images_are_reported_offline(tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match=r"operator/agent:2, docker.io/library/redis:8, docker.io/library/app@"):
        images(tmp_path, registry=ON)


def test_no_images_are_fetched_without_a_registry(tmp_path: Path, crane: Path) -> None:
    assert images(tmp_path, registry={}, crane=crane) == ()
