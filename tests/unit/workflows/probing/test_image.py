"""Each node gets the test image of its own architecture."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import pytest

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.errors import Unreachable
from kbootstrap.events import ignore
from kbootstrap.transport.connection import Result
from kbootstrap.workflows.probing import image
from tests.golden.contexts import TOPOLOGIES


@dataclass
class Node:
    machine: str | None

    def run(self, command: str) -> Result:
        if self.machine is None:
            raise Unreachable("the connection is lost")
        return Result("node", command, 0, f"{self.machine}\n".encode(), b"", 0.0)


def test_a_lost_node_does_not_keep_the_image_from_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        image, "fetch_artifacts", lambda _cluster, refs, arch, _emit: {refs[0]: Artifact(refs[0], arch, 1, Path())}
    )
    nodes = {"cp1": Node("x86_64"), "cp2": Node(None), "w1": Node("aarch64")}
    with image.serve_image(TOPOLOGIES["vip"], cast(Any, nodes), ignore) as served:
        assert {name: one.sha256 for name, one in served.artifacts.items()} == {"cp1": "amd64", "w1": "arm64"}
