"""containerd with the configuration that `up` writes: where it pulls images from, and which ones a node keeps."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.images.pull import pull
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.components.binaries import CONTAINERD
from kbootstrap.components.node.containerd import CNI_CONFIG, CONFIG, containerd
from kbootstrap.components.node.images import DIRECTORY, ImportedImage, ImportedImages, images
from kbootstrap.components.node.registries import CERTS
from kbootstrap.facts.fact import Facts
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.file import File
from tests.support.contracts.cached import program
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.image_registry import ImageRegistry
from tests.support.local_host import shell
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="containerd needs root")

OUTSIDE = "images.example"
"""A registry whose name does not resolve."""

PLACE = """\
version = 3
imports = ['{directory}/up.toml']
root = '{directory}/root'
state = '{directory}/state'
disabled_plugins = ['io.containerd.internal.v1.opt', 'io.containerd.nri.v1.nri']
[grpc]
  address = '{directory}/socket'
[ttrpc]
  address = '{directory}/ttrpc'
"""


@dataclass(frozen=True)
class Containerd:
    """A containerd that runs in a temporary directory."""

    directory: Path

    def here(self, text: str) -> str:
        """Rewrite a host's paths for this directory."""
        places = {
            CERTS: self.directory / "certs.d",
            CNI_CONFIG: self.directory / "net.d",
            CONTAINERD.path("ctr"): f"{program('ctr')} --address {self.directory}/socket",
        }
        for path, place in places.items():
            text = text.replace(str(path), str(place))
        return text

    def write(self, registries: dict[str, object]) -> None:
        """Write the files for these registries; containerd reads them at each pull."""
        settings = Settings.model_validate({"containerd": {"registries": registries}})
        for step in containerd(ctx(replace(TOPOLOGIES["vip"], settings=settings), "w1")):
            if isinstance(step, File) and (step.path == CONFIG or step.path.is_relative_to(CERTS)):
                path = Path(self.here(str(step.path))) if step.path != CONFIG else self.directory / "up.toml"
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(self.here(step.content.decode()))

    def crictl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program("crictl"), "--runtime-endpoint", f"unix://{self.directory}/socket", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    def pinned(self) -> dict[str, bool]:
        """The images by name, and whether each is pinned against the kubelet's garbage collection."""
        listed = json.loads(self.crictl("images", "--output=json").stdout)["images"]
        return {name: image["pinned"] for image in listed for name in image["repoTags"]}


@pytest.fixture(scope="module")
def runtime(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Containerd]:
    directory = tmp_path_factory.mktemp("containerd")
    one = Containerd(directory)
    one.write({})
    (directory / "config.toml").write_text(PLACE.format(directory=directory))
    command = [program("containerd"), "--config", directory / "config.toml"]
    with (directory / "log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            until(lambda: one.crictl("images").returncode == 0, 60)
            yield one
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An image of a few bytes."""
    file = tmp_path_factory.mktemp("image") / "some.tar"
    write_image(file, Path(__file__), "some:1", Image(repository="some"), name="some", arch="amd64")
    return file


def test_a_mirror_may_be_a_harbor_project(runtime: Containerd, archive: Path) -> None:
    """Other registries serve all their images directly below /v2."""
    for root, path in (("/v2/hub", "/v2/hub"), ("/v2", "")):
        with ImageRegistry("127.0.0.1", {"some": archive}, root=root).serving() as mirror:
            runtime.write({OUTSIDE: {"mirrors": [f"http://{mirror.host}{path}"]}})
            pulled = runtime.crictl("pull", f"{OUTSIDE}/some:1")
        assert pulled.returncode == 0, pulled.stderr


def test_a_registry_behind_an_insecure_mirror_still_uses_tls(runtime: Containerd, archive: Path) -> None:
    with (
        ImageRegistry("127.0.0.1", {}).serving() as mirror,
        ImageRegistry("127.0.0.1", {"some": archive}).serving() as registry,
    ):
        runtime.write({registry.host: {"mirrors": [f"http://{mirror.host}"], "insecure": True}})
        pulled = runtime.crictl("pull", f"{registry.host}/some:1")
    assert (bool(mirror.asked), registry.asked, pulled.returncode) == (True, [], 1), pulled.stderr


def test_an_image_that_crane_has_pulled_keeps_its_name(runtime: Containerd, archive: Path, tmp_path: Path) -> None:
    with ImageRegistry("127.0.0.1", {"some": archive}).serving() as registry:
        reference = f"{registry.host}/some:1"
        pull(program("crane"), reference, tmp_path / "image.tar", ("--platform=linux/amd64",), SourceSettings())
        with pytest.raises(Unavailable, match="pulling it failed"):
            pull(
                program("crane"),
                f"{registry.host}/other:1",
                tmp_path / "image.tar",
                ("--platform=linux/amd64",),
                SourceSettings(),
            )
    script = f"{CONTAINERD.path('ctr')} --namespace k8s.io images import {tmp_path}/image.tar"
    done = shell(runtime.here(script), "-eu")
    assert done.ok, done.errors
    until(lambda: reference in runtime.pinned())


def test_images_that_a_host_cannot_pull_again_are_not_collected(runtime: Containerd, tmp_path: Path) -> None:
    """The kubelet removes unused images when a disk fills up, but none that is pinned."""
    steps = [step for step in images(ctx(TOPOLOGIES["vip"], "w1")) if isinstance(step, ImportedImage)]
    for step in steps:
        name = step.artifact.ref.name
        write_image(
            tmp_path / name, Path(__file__), step.reference, Image(repository=name, user=name), name=name, arch="amd64"
        )
        change = step.diff(Facts({ImportedImages(): {}}), frozenset())
        assert change is not None
        script = change.script.replace(DIRECTORY, f"{tmp_path}/images")
        done = shell(f"fetch() {{ cp {tmp_path}/{name} $2; }}\n{runtime.here(script)}", "-eu")
        assert done.ok, done.errors
    until(lambda: [runtime.pinned().get(step.reference) for step in steps] == [True, True])
