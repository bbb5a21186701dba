"""Charts as Helm itself packages, fetches and validates them; nothing is installed."""

from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.cluster.charts import Release
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.kubernetes.releases import Revision
from kbootstrap.planning.charts import ChartPlanner
from kbootstrap.planning.helm import Helm
from kbootstrap.steps.step import Step
from tests.support.contracts.cached import program
from tests.support.golden import contexts

ABOUT = "apiVersion: v2\nname: {name}\nversion: 1.2.3\n"
OBJECT = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {time: {{ .Values.time | quote }}}\n"


@pytest.fixture
def helm(tmp_path: Path) -> Helm:
    """Helm without credentials and repositories."""
    return Helm(program("helm"), {f"HELM_{kind}_HOME": str(tmp_path / kind) for kind in ("CONFIG", "CACHE", "DATA")})


@pytest.fixture
def chart(tmp_path: Path) -> Path:
    """A chart directory with subcharts."""
    shop = tmp_path / "shop"
    for directory in (shop, *(shop / "charts" / name for name in "abcdef")):
        (directory / "templates").mkdir(parents=True)
        (directory / "Chart.yaml").write_text(ABOUT.format(name=directory.name))
    (shop / "templates/a.yaml").write_text(OBJECT)
    return shop


@pytest.fixture
def repository(helm: Helm, chart: Path, tmp_path: Path) -> Iterator[str]:
    """The URL of a chart repository."""
    directory = tmp_path / "served"
    archive = helm.package(chart, directory)
    entry = f"{{apiVersion: v2, name: shop, version: 1.2.3, urls: [{archive.name}]}}"
    (directory / "index.yaml").write_text(f"apiVersion: v1\nentries: {{shop: [{entry}]}}\n")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=directory)) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def planned(helm: Helm, cache: Path, *known: Revision, is_new_version: bool = False, **chart: object) -> list[Step]:
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"charts": {"web": chart}})
    return [*ChartPlanner(cluster, known, None, helm, is_new_version=is_new_version, cache=Cache(cache)).steps()]


def test_a_chart_directory_is_installed_once_and_must_support_a_new_version(
    helm: Helm, chart: Path, tmp_path: Path
) -> None:
    wanted = {"chart": str(chart), "values": {"time": "12:30"}}
    [step] = planned(helm, tmp_path, **wanted)
    assert isinstance(step, Release)
    assert [item["data"] for item in step.after.values()] == [{"time": "12:30"}]
    there = Revision(step.packed.key, 1, "deployed", "web", step.packed.label(1))
    assert [planned(helm, tmp_path, there, **wanted) for _ in range(3)] == [[], [], []]
    assert planned(helm, tmp_path, there, is_new_version=True, **wanted) == []

    (chart / "Chart.yaml").write_text(f"{ABOUT.format(name='shop')}kubeVersion: '>=1.99.0-0'\n")
    with pytest.raises(InvalidInput) as caught:
        planned(helm, tmp_path, **wanted)
    assert "chart requires kubeVersion: >=1.99.0-0" in caught.value.problems[0].message


def test_a_repository_is_queried_once(helm: Helm, repository: str, tmp_path: Path) -> None:
    wanted = {"repository": repository, "chart": "shop", "version": "1.2.3"}
    with pytest.raises(InvalidInput) as caught:
        planned(helm, tmp_path / "cache", **{**wanted, "version": "9.9.9"})
    assert 'chart "shop" version "9.9.9" not found' in caught.value.problems[0].message
    assert planned(helm, tmp_path / "cache", **wanted)
    (tmp_path / "served" / "index.yaml").unlink()
    assert planned(helm, tmp_path / "cache", **wanted)


def test_a_chart_without_its_dependencies_names_the_command(helm: Helm, chart: Path, tmp_path: Path) -> None:
    (chart / "Chart.yaml").write_text(f"{ABOUT.format(name='shop')}dependencies: [{{name: db, version: 1.0.0}}]\n")
    with pytest.raises(InvalidInput) as caught:
        planned(helm, tmp_path, chart=str(chart))
    assert caught.value.problems[0].hint == f"`helm dependency build {chart}` downloads them"
