"""Ask the inventory's sources for the newest patch releases. Only servers that `up` uses are asked."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache

from kbootstrap.artifacts.artifact import ArtifactRef, Origin
from kbootstrap.artifacts.availability import (
    SKIPPED_PATCHES,
    Lookup,
    Status,
    image_lookup,
    newest_patch,
    project_lookup,
)
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import jobs_for
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.errors import KbootstrapError
from kbootstrap.health.versions.components import VersionedComponent
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.versions import Version
from kbootstrap.planning.remote_charts import chart_image, listed_versions

_SKIPPED_BY_MIRRORS = 15
"""A mirror may have only the versions that someone has copied there. A year brings about this many patches."""


@dataclass(frozen=True, slots=True)
class NewestPatch:
    """The newest patch of a minor release that the sources have. Without one, `reason` says why."""

    version: Version | None = None
    reason: str = ""
    is_certain: bool = False
    """Whether the sources have responded."""


def newest_published(component: VersionedComponent, known: Version, settings: SourceSettings) -> NewestPatch:
    """Return the newest patch in the minor release of a `known` version, which the sources may lack."""
    if settings.origin in (Origin.CACHE, Origin.BUILD):
        return NewestPatch(reason=f"`artifacts.source` is {settings.origin}, so no server was asked")
    if component.is_local:
        return NewestPatch(reason="the chart is a local copy")
    # Nothing is downloaded, so there is no mirror to wait for while it fetches a whole file.
    settings = replace(settings, stall_timeout=settings.connect_timeout)
    look_up = _chart(component, component.chart, settings) if component.chart else _project(component.name, settings)
    version, failure = newest_patch(
        known,
        look_up,
        skipped=_SKIPPED_BY_MIRRORS if settings.mirror or settings.registries else SKIPPED_PATCHES,
        also_older=True,
    )
    if failure:
        return NewestPatch(reason=failure.detail)
    return NewestPatch(version, "" if version else f"the sources have no release of {known.series}", is_certain=True)


def _project(name: str, settings: SourceSettings) -> Callable[[Version], Lookup]:
    entry = next(entry for entry in load_catalogue().entries().values() if entry.project == name)

    def look_up(version: Version) -> Lookup:
        (job,) = jobs_for([ArtifactRef(entry.name, str(version), entry.kind)], settings.arch)
        return project_lookup(job, settings)

    return look_up


def _chart(component: VersionedComponent, chart: Chart, settings: SourceSettings) -> Callable[[Version], Lookup]:
    listed = cache(lambda: listed_versions(chart, settings))

    def look_up(version: Version) -> Lookup:
        if image := chart_image(chart.model_copy(update={"version": component.spell(version)})):
            return image_lookup(image, settings)
        try:
            return Lookup("download", chart.chart, Status.OK if str(version) in listed() else Status.MISSING)
        except KbootstrapError as error:
            return Lookup("download", chart.chart, Status.UNKNOWN, error.message)

    return look_up
