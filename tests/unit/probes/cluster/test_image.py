"""Each node gets the test image of its own architecture."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.node.images import Imported
from kbootstrap.errors import Unreachable
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.planning import images
from kbootstrap.planning.artifacts import release_of
from kbootstrap.probes.cluster import image
from tests.support.golden.contexts import TOPOLOGIES, identity

CLUSTER = TOPOLOGIES["vip"]


def test_a_lost_node_does_not_keep_the_image_from_the_nodes_that_lack_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def read_facts(node, facts):
        if node == "cp2":
            raise Unreachable("the connection is lost")
        own = replace(identity(CLUSTER.host(node)), arch="aarch64" if node == "w1" else "x86_64")
        listed = {release_of(CLUSTER).image_reference("agnhost"): Imported("", False)} if node == "w2" else {}
        return Facts(dict(zip(facts, (own, listed), strict=True)))

    monkeypatch.setattr(image, "read_facts", read_facts)
    monkeypatch.setattr(images, "fetch_image", lambda _name, ref, settings, *_: Artifact(ref, settings.arch, 1, Path()))
    with image.serve_image(CLUSTER, {name: name for name in ("cp1", "cp2", "w1", "w2")}, ignore) as served:
        assert {name: one.sha256 for name, one in served.artifacts.items()} == {"cp1": "amd64", "w1": "arm64"}
