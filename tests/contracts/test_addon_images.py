"""The images of an add-on's chart reach the nodes through the cache, with the real Helm and crane."""

import json
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.node.images import ImportedImage, ImportedImages, UnpinUnusedImages, images
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import known_addons
from kbootstrap.operations.bundles import create
from kbootstrap.planning.charts import addon_images
from kbootstrap.planning.helm import Helm
from kbootstrap.planning.images import ImageChooser
from kbootstrap.planning.installed import InstalledArtifacts
from tests.support.contracts.cached import program
from tests.support.golden import contexts
from tests.support.image_registry import ImageRegistry
from tests.support.local_host import LocalConnection

PARTS = ("controller", "acmesolver", "startupapicheck")
TEMPLATE = """\
apiVersion: v1
kind: Pod
metadata: {name: controller}
spec: {containers: [{image: "HOST/controller:v1", args: ["--acme-http01-solver-image=HOST/acmesolver:v1"]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: check, annotations: {helm.sh/hook: post-install}}
spec: {containers: [{image: "HOST/startupapicheck:v1"}]}
"""


@pytest.fixture
def helm(tmp_path: Path) -> Helm:
    return Helm(program("helm"), {f"HELM_{kind}_HOME": str(tmp_path / kind) for kind in ("CONFIG", "CACHE", "DATA")})


@pytest.fixture
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ImageRegistry]:
    crane = program("crane")
    monkeypatch.setattr("kbootstrap.planning.images.local_crane", lambda *_: crane)
    (tmp_path / "binary").write_text("binary")
    archive = tmp_path / "image.tar"
    write_image(archive, tmp_path / "binary", "any:1", Image(repository="any"), name="any", arch="amd64")
    with ImageRegistry("127.0.0.1", dict.fromkeys(PARTS, archive)).serving() as serving:
        yield serving


@pytest.fixture
def cache(tmp_path: Path, helm: Helm, registry: ImageRegistry) -> Cache:
    """A cache with a stand-in for cert-manager's chart."""
    directory, chart = tmp_path / "chart", known_addons()["cert-manager"].chart
    assert chart is not None
    (directory / "templates").mkdir(parents=True)
    (directory / "Chart.yaml").write_text("apiVersion: v2\nname: cert-manager\nversion: 1.0.0\n")
    (directory / "templates/pods.yaml").write_text(TEMPLATE.replace("HOST", registry.host))
    filled, ref = Cache(tmp_path / "cache"), ArtifactRef("cert-manager", "1.0.0", ArtifactKind.CHART)
    filled.add(f"chart  {chart.chart} {chart.version}", ref, helm.package(directory, tmp_path / "packed"))
    return filled


def cluster(**artifacts: str) -> Cluster:
    return contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"addons": {"cert-manager": {}}, "artifacts": artifacts})


def chosen(wanted: Cluster, helm: Helm, cache: Cache, emit=ignore) -> dict[str, Artifact | None]:
    """The source of each image on a new node, whose probes run on this machine."""
    facts = {"w1": Facts({ImportedImages(): {}})}
    hosts = InstalledArtifacts(wanted, {"w1": LocalConnection()}, {"w1": "amd64"}, emit, cache, facts)
    sources = ImageChooser(hosts, dict.fromkeys(addon_images(wanted, helm, cache))).choose(["w1"])
    return {str(name): nodes["w1"] for name, nodes in sources.items() if nodes}


def test_a_bundle_without_a_registry_includes_the_images_and_nodes_import_them(
    helm: Helm, cache: Cache, registry: ImageRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    ref = ArtifactRef("helm", "4.0.0")
    monkeypatch.setattr(create, "fetch_artifacts", lambda *_: {ref: Artifact(ref, "", 0, helm.binary)})
    monkeypatch.setattr(create, "local_helm", lambda *_: helm)
    references = {f"{registry.host}/{part}:v1" for part in PARTS}
    assert {
        one.reference for one, _ in create._fetch_all(cluster(), ["amd64"], cache, ignore) if one.reference
    } == references

    registry.asked.clear()
    offline = cluster(source="cache", images="control-machine")
    found = chosen(offline, helm, cache)
    assert registry.asked == []
    for image in found.values():
        with tarfile.open(image.path) as archive:
            manifest = archive.extractfile("manifest.json")
            assert manifest is not None
            assert json.load(manifest)[0]["RepoTags"] == [image.reference]
    ctx = contexts.ctx(offline, offline.nodes[0].name)
    *imported, others = images(replace(ctx, artifacts={**ctx.artifacts, **found}, chart_images=tuple(found)))
    assert references < {step.reference for step in imported if isinstance(step, ImportedImage)}
    assert isinstance(others, UnpinUnusedImages)
    assert f"{registry.host}/acmesolver" in others.wanted


def test_an_earlier_bundle_without_the_images_still_works(helm: Helm, cache: Cache) -> None:
    notes = []
    assert chosen(cluster(source="cache", images="control-machine"), helm, cache, notes.append) == {}
    [note] = [note for note in notes if "acmesolver:v1" in note.text]
    assert note.level == "warning"
    assert "bundle create" in note.text


def test_nodes_pull_the_images_unless_they_are_cached(helm: Helm, cache: Cache, registry: ImageRegistry) -> None:
    settings = {"addons": {"cert-manager": {}}, "containerd": {"registries": {registry.host: {"insecure": True}}}}
    reaching = contexts.cluster(cluster().hosts, settings)
    assert list(chosen(reaching, helm, cache).values()) == [None] * len(PARTS)
    assert not [request for request in registry.asked if "/blobs/" in request.path]
    sent = chosen(cluster(images="control-machine"), helm, cache)
    assert chosen(reaching, helm, cache) == sent
    assert chosen(cluster(images="registry"), helm, cache) == {}
