"""Helm charts in an inventory: their keys, and the errors in their files."""

import gzip
import io
import tarfile
from pathlib import Path

import pytest
import yaml

from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.validation.chart_files import chart_problems, inline_values_text, read_archive, values_text
from tests.support.inventories import BASE, InventoryLoader

CHART_YAML = "apiVersion: v2\nname: shop\nversion: 1.2.3\n"


def directory(loader: InventoryLoader, metadata: str = CHART_YAML, name: str = "shop") -> Path:
    (loader.directory / name).mkdir()
    (loader.directory / name / "Chart.yaml").write_text(metadata)
    return loader.directory / name


def write_archive(path: Path, *names: str) -> Path:
    with tarfile.open(path, "w:gz") as archive:
        for name in names:
            member = tarfile.TarInfo(name)
            member.size = len(CHART_YAML)
            archive.addfile(member, io.BytesIO(CHART_YAML.encode()))
    return path


def test_paths_are_relative_to_the_inventory(loader: InventoryLoader) -> None:
    path = directory(loader)
    (loader.directory / "values.yaml").write_text("replicas: 3\n")
    cluster = loader.load(
        f"{BASE}charts: {{web: {{chart: shop, values_files: [values.yaml], values: {{port: 80}}}}}}\n"
    )
    chart = cluster.settings.charts["web"]
    assert (chart.path, chart.values_files) == (path, (loader.directory / "values.yaml",))
    assert (chart.namespace, chart.values, chart.is_remote) == ("default", {"port": 80}, False)


def test_values_are_what_helm_would_read(loader: InventoryLoader) -> None:
    directory(loader)
    written = "{time: 12:30, mode: 0o644, on: yes, tag: '1.10', inner: [1, null]}"
    values = loader.load(f"{BASE}charts: {{web: {{chart: shop, values: {written}}}}}\n").settings.charts["web"].values
    assert values == {"time": "12:30", "mode": 420, "on": True, "tag": "1.10", "inner": [1, None]}


@pytest.mark.parametrize(
    "written",
    [
        "repository: https://charts.example/stable, chart: shop, version: 1.2.3",
        "repository: oci://charts.example/stable, chart: shop, version: v1.2.3-rc.1",
        "chart: oci://charts.example:5000/stable/shop, version: 1.2.3+7",
    ],
)
def test_remote_charts(loader: InventoryLoader, written: str) -> None:
    assert loader.load(f"{BASE}charts: {{web: {{{written}}}}}\n").settings.charts["web"].is_remote


@pytest.mark.parametrize(
    ("written", "message", "hint"),
    [
        ("chrt: shop", "charts.web.chrt: unknown key", "did you mean 'chart'?"),
        ("chart: x, values_file: a", "charts.web.values_file: unknown key", "did you mean 'values_files'?"),
        ("chart: x, repoURL: a", "charts.web.repoURL: unknown key", "did you mean 'repository'?"),
        ("chart: oci://a/b", "charts.web: a remote chart needs 'version'", "`helm show chart`"),
        ("chart: https://a/b.tgz", "charts.web: this is a URL, not a chart", "repository: ADDRESS"),
        ("chart: b, version: 1.2.3", "charts.web: 'version' is not allowed with a directory", "Chart.yaml"),
        ("chart: b, repository: 'https://me:pw@a'", "charts.web.repository: credentials do not belong", None),
        ("chart: b, repository: 'https://a', version: ^1", "charts.web.version: '^1' is not a chart version", "1.19.1"),
    ],
)
def test_invalid_entries_are_rejected(loader: InventoryLoader, written: str, message: str, hint: str | None) -> None:
    directory(loader).rename(loader.directory / "x")
    problem = loader.problem(f"{BASE}charts: {{web: {{{written}}}}}\n", local=False)
    assert problem.message.startswith(message)
    assert (hint or "") in (problem.hint or "")


def test_release_name_that_helm_rejects(loader: InventoryLoader) -> None:
    directory(loader)
    assert "is too long for Helm" in loader.problem(f"{BASE}charts: {{{'a' * 54}: {{chart: shop}}}}\n").message


def test_all_errors_are_reported_together(loader: InventoryLoader) -> None:
    directory(loader)
    directory(loader, f"{CHART_YAML}type: library\n", "library")
    (loader.directory / "empty").mkdir()
    (loader.directory / "text.tgz").write_text("text")
    (loader.directory / "list.yaml").write_text("- a\n")
    charts = ", ".join(
        f"{name}: {{chart: {chart}}}"
        for name, chart in {"b": "empty", "c": "none", "d": "text.tgz", "e": "library"}.items()
    )
    text = f"{BASE}charts: {{{charts}, f: {{chart: shop, values_files: [list.yaml, none.yaml]}}}}\n"
    messages = "\n".join(problem.message for problem in loader.problems(text))
    assert f"charts.b: {loader.directory}/empty: this directory has no Chart.yaml, so it is not a chart" in messages
    assert f"charts.c: {loader.directory}/none: there is no such directory or archive" in messages
    assert f"charts.d: {loader.directory}/text.tgz: this is not a packaged chart" in messages
    assert "this is a library chart" in messages
    assert "list.yaml: the file must hold `key: value` lines" in messages
    assert "none.yaml: there is no such file" in messages


def test_name_and_version_are_read_from_an_archive(tmp_path: Path) -> None:
    inner = "shop/charts/db/Chart.yaml"
    archive = read_archive(write_archive(tmp_path / "a.tgz", inner, "shop/Chart.yaml"))
    assert (archive.name, archive.version, set(archive.files)) == ("shop", "1.2.3", {inner, "shop/Chart.yaml"})


@pytest.mark.parametrize("text", [f"\ufeff{CHART_YAML}", CHART_YAML.replace("\n", "\r\n")])
def test_file_encodings(loader: InventoryLoader, text: str) -> None:
    path = directory(loader, "")
    (path / "Chart.yaml").write_bytes(text.encode())
    assert list(chart_problems(Chart(chart=str(path)))) == []


@pytest.mark.parametrize("text", ["---\n# nothing\n", "a: 1\n---\n", "a: 1\na: 2\n", "a: 1\n---\nb: 2\n", "~"])
def test_values_files_that_helm_accepts(tmp_path: Path, text: str) -> None:
    (tmp_path / "values.yaml").write_text(text)
    assert values_text(tmp_path / "values.yaml") == text


def test_inline_values_are_valid_yaml_with_any_character() -> None:
    values = {"greeting": "é😀", "path": "\\ud83d\\ude00"}
    assert yaml.load(inline_values_text(values), Loader=yaml.CSafeLoader) == values


def test_an_archive_that_unpacks_to_gigabytes_is_refused(tmp_path: Path) -> None:
    member = tarfile.TarInfo("shop/big")
    member.size = 2 * 2**30
    (tmp_path / "shop.tgz").write_bytes(gzip.compress(member.tobuf()))
    [problem] = chart_problems(Chart(chart=str(tmp_path / "shop.tgz")))
    assert "unpacks to more than 128 MiB" in problem.message
