"""Charts from repositories and registries, in this machine's cache."""

from collections.abc import Collection
from pathlib import Path
from typing import Any
from urllib.parse import urljoin, urlsplit

import yaml

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.http.relay import pull_through_mirrors
from kbootstrap.artifacts.http.transfer import DownloadTimeouts, fetch
from kbootstrap.artifacts.release import ReleaseSource
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import CommandFailed
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.sections.charts import OCI, Chart
from kbootstrap.planning.artifacts import source_settings
from kbootstrap.planning.helm import Helm
from kbootstrap.private import private_dir

LOCK_SECONDS = 300
"""How long to wait for another process that is fetching the same chart."""


def fetch_chart(chart: Chart, cluster: Cluster, helm: Helm, cache: Cache) -> Artifact:
    """Return a chart's archive from the cache, downloading it if needed. Raises CommandFailed."""
    name = chart.chart.rpartition("/")[2]
    ref = ArtifactRef(name, chart.version or "", ArtifactKind.CHART)
    key = f"chart {chart.repository or ''} {chart.chart} {chart.version}"
    archive = cache.find({ref: [key]}).get(ref)
    if archive is None:
        if cluster.settings.artifacts.source == "cache":
            hint = "run this once with another `artifacts.source`, on a network that can reach the repository"
            raise CommandFailed(f"the chart {ref} is not in the cache", hint=hint)
        image, settings = chart_image(chart), source_settings(cluster)
        with cache.work_directory(f"chart-{name}", LOCK_SECONDS, lambda: None) as directory:
            if image:
                file = _pull_from_registry(chart, image, settings, helm, directory)
            else:
                file = _pull_from_repository(chart, settings, helm, directory)
            archive = cache.add(key, ref, file, made_from="fetched by Helm")
    return archive


def chart_image(chart: Chart) -> ImageName | None:
    """Return the name of an OCI chart in its registry; None for any other chart."""
    if not (chart.repository or chart.chart).startswith(OCI):
        return None
    url = urlsplit(f"{chart.repository.rstrip('/')}/{chart.chart}" if chart.repository else chart.chart)
    return ImageName(url.netloc, url.path.strip("/"), (chart.version or "").replace("+", "_"), None)


def listed_versions(chart: Chart, settings: SourceSettings) -> Collection[str]:
    """Return a chart's versions in the index of the file mirror or, without one there, of its repository.

    Raises Unavailable, with the first failure.
    """
    source, failures = ReleaseSource(settings), []
    with private_dir() as directory:
        for url in filter(None, (source.mirrored(_index_url(chart)), _index_url(chart))):
            try:
                fetch(url, directory / "index", source.web, DownloadTimeouts.of(settings), lambda *_: None)
                if entries := _index_entries(directory / "index", chart):
                    return entries.keys()
                failures.append(Unavailable(f"{url} does not list {chart.chart}"))
            except Unavailable as error:
                failures.append(error)
    raise failures[0]


def _index_url(chart: Chart) -> str:
    return f"{(chart.repository or '').rstrip('/')}/index.yaml"


def _index_entries(index: Path, chart: Chart) -> dict[str, Any]:
    """Return a chart's entries in a repository's index, by version without a leading v; none if it is malformed."""
    try:
        listed = yaml.load(index.read_bytes(), Loader=getattr(yaml, "CBaseLoader", yaml.BaseLoader))  # noqa: S506
        return {entry["version"].removeprefix("v"): entry for entry in reversed(listed["entries"][chart.chart])}
    except yaml.YAMLError, LookupError, TypeError, ValueError, AttributeError:
        return {}


def _pull_from_registry(chart: Chart, name: ImageName, settings: SourceSettings, helm: Helm, directory: Path) -> Path:
    """Pull an OCI chart, through the mirrors of its registry."""

    def pull(source: ImageName) -> Path:
        if source == name:
            return helm.pull(chart, directory, settings.registries.get(name.registry))
        relayed = chart.model_copy(update={"repository": None, "chart": f"{OCI}{source.registry}/{source.repository}"})
        return helm.pull(relayed, directory, plain=True)

    try:
        return pull_through_mirrors(name, settings, pull)
    except Unavailable as error:
        raise CommandFailed(error.message, hint=error.hint) from error


def _pull_from_repository(chart: Chart, settings: SourceSettings, helm: Helm, directory: Path) -> Path:
    """Download a chart from the file mirror or, since that need not have users' charts, from its repository."""
    failure = ""
    if settings.mirror:
        try:
            return _download_from_mirror(chart, ReleaseSource(settings), directory / "mirrored")
        except Unavailable as error:
            failure = f"{error.message}; "
    try:
        return helm.pull(chart, directory, settings.registries.get(urlsplit(chart.repository or "").netloc))
    except CommandFailed as error:
        raise CommandFailed(failure + error.message, hint=error.hint) from error


def _download_from_mirror(chart: Chart, mirror: ReleaseSource, target: Path) -> Path:
    """Download a chart without Helm, which would follow the index to the upstream server. Raises Unavailable."""

    def download(url: str) -> str:
        if (copy := mirror.mirrored(url)) is None:
            raise Unavailable(f"a mirror cannot serve the URL of {chart.chart}")
        return fetch(copy, target, mirror.web, DownloadTimeouts.of(mirror.settings), lambda *_: None)

    index, version = _index_url(chart), (chart.version or "").removeprefix("v")
    download(index)
    try:
        entry = _index_entries(target, chart)[version]
        url, expected = urljoin(index, entry["urls"][0]), entry.get("digest", "").removeprefix("sha256:")
    except LookupError, TypeError, ValueError, AttributeError:
        raise Unavailable(f"{mirror.mirrored(index)} does not list {chart.chart} {chart.version}") from None
    if (actual := download(url)) != (expected or actual):
        raise Unavailable(f"{mirror.mirrored(url)} has the digest {actual} instead of {expected}")
    return target
