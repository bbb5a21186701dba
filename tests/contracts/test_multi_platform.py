"""Images for the cluster's registry are combined from the platforms of its nodes, in a way that crane accepts."""

import json
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.images.layout import cached_layouts, pull_layouts
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.model.objects.images import ImageName
from tests.support.contracts.cached import program


def crane(*argv: str | Path) -> str:
    return subprocess.run([program("crane"), *argv], capture_output=True, text=True, check=True, timeout=60).stdout


@pytest.fixture
def registry(tmp_path: Path) -> Iterator[str]:
    """A registry with `app:1` for three platforms, and with `app:amd64` for one."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [program("crane"), "registry", "serve", f"--address={address}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as server:
        try:
            assert server.stderr and b"serving" in server.stderr.readline()
            tags = {arch: f"{address}/app:{arch}" for arch in ("amd64", "arm64", "s390x")}
            for arch, tag in tags.items():
                write_image(tmp_path / arch, Path(__file__), tag, Image(repository="app"), name="app", arch=arch)
                crane("push", tmp_path / arch, tag)
            crane("index", "append", *(f"--manifest={tag}" for tag in tags.values()), f"--tag={address}/app:1")
            yield address
        finally:
            server.kill()


def test_the_pushed_image_has_the_platforms_of_the_nodes(registry: str, tmp_path: Path) -> None:
    names, cache = [ImageName.parse(f"{registry}/app:{tag}") for tag in ("1", "amd64")], Cache(tmp_path / "cache")
    both, single = pull_layouts(names, ["arm64", "amd64"], SourceSettings(), cache, program("crane"))
    assert single.digest == crane("digest", f"{registry}/app:amd64").strip()
    assert cached_layouts(names, ["amd64"], cache) == (both, single)

    (tmp_path / "layout").mkdir()
    subprocess.run(["tar", "-xf", both.archive.path, "-C", tmp_path / "layout"], check=True)
    crane("push", tmp_path / "layout", f"{registry}/copy:1")
    assert crane("digest", f"{registry}/copy:1").strip() == both.digest
    images = json.loads(crane("manifest", f"{registry}/copy:1"))["manifests"]
    assert [image["platform"]["architecture"] for image in images] == ["amd64", "arm64"]
    assert images[1]["digest"] == crane("digest", f"{registry}/app:arm64").strip()
