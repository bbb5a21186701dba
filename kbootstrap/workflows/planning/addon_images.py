"""The images that the Helm charts of add-ons use."""

from dataclasses import replace

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.cluster import addon_files
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName
from kbootstrap.workflows.planning.artifacts import release_of
from kbootstrap.workflows.planning.charts import ChartPlanner
from kbootstrap.workflows.planning.helm import Helm


def addon_images(cluster: Cluster, helm: Helm, cache: Cache) -> tuple[ImageName, ...]:
    """Return the images of the add-ons' charts. Raises CommandFailed and InvalidInput."""
    without_own_charts = replace(cluster, settings=cluster.settings.model_copy(update={"charts": {}}))
    charts = addon_files.charts(cluster, release_of(cluster))
    planner = ChartPlanner(without_own_charts, (), None, helm, cache=cache, addon_charts=charts)
    return tuple(dict.fromkeys(planner.images()))
