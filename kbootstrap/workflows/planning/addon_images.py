"""The images that the Helm charts of add-ons use, for nodes that do not pull images themselves."""

from dataclasses import replace

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.images.pull import cached_image, pull_image
from kbootstrap.artifacts.obtain import local_crane
from kbootstrap.artifacts.source import Origin
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.cluster import addon_files
from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.workflows.planning.artifacts import release_of, source_settings
from kbootstrap.workflows.planning.charts import ChartPlanner
from kbootstrap.workflows.planning.helm import Helm


def addon_images(cluster: Cluster, helm: Helm, arch: str, cache: Cache, emit: Sink) -> dict[str, Artifact]:
    """Return the images of the add-ons' charts that are sent to the nodes of an architecture, keyed by artifact name.

    As for the catalog's images, `artifacts.images` selects all (`control-machine`), those in the cache (`auto`), or
    none. Raises ArtifactError, CommandFailed and InvalidInput.
    """
    settings = replace(source_settings(cluster), arch=arch)
    if settings.images == "registry":
        return {}
    without_own_charts = replace(cluster, settings=cluster.settings.model_copy(update={"charts": {}}))
    charts = addon_files.charts(cluster, release_of(cluster))
    names = ChartPlanner(without_own_charts, (), None, helm, cache=cache, addon_charts=charts).images()
    found = {name: cached_image(name, settings.arch, cache) for name in names}
    missing = [name for name, image in found.items() if image is None]
    if missing and settings.images == "depot" and settings.origin is Origin.CACHE:
        # Not an error: bundles from earlier releases lack them, and still work if the nodes have a registry mirror.
        text = f"images of add-ons are not in the cache, so the nodes must pull them: {', '.join(map(str, missing))}"
        emit(Note(f"{text}; a new bundle has them: `kbootstrap bundle create -i INVENTORY`", level="warning"))
    elif missing and settings.images == "depot":
        crane = local_crane(settings, cache, emit)
        found |= {name: pull_image(name, settings, cache, crane) for name in missing}
    return {image.ref.name: image for image in found.values() if image is not None}
