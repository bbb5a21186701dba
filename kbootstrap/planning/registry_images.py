"""The images that the user's manifests and charts use, for the in-cluster registry."""

from collections.abc import Collection, Iterable, Mapping
from itertools import chain
from pathlib import Path

from kbootstrap.artifacts.images.layout import PublishedImage, cached_layouts, pull_layouts
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName, images_in
from kbootstrap.model.objects.manifests import Object
from kbootstrap.planning.artifacts import source_settings
from kbootstrap.planning.charts import ChartPlanner


def user_images(
    cluster: Cluster,
    manifests: Mapping[str, tuple[Object, ...]],
    charts: ChartPlanner | None,
    sent: Iterable[str],
    architectures: Collection[str],
    cache: Cache,
    crane: Path | None = None,
) -> tuple[PublishedImage, ...]:
    """Return the cached images of the user's manifests, charts and `registry.images`, for the in-cluster registry.

    Images that every node already gets (`sent`) are omitted. With `crane`, the images are pulled into the cache first,
    as multi-platform images if the nodes have several `architectures`.
    Raises ArtifactError, CommandFailed and InvalidInput.
    """
    if not cluster.settings.registry.on:
        return ()
    configured = map(ImageName.parse, cluster.settings.registry.images)
    images = chain(configured, images_in(chain.from_iterable(manifests.values())), charts.images() if charts else ())
    known = {ImageName.parse(reference) for reference in sent}
    wanted = dict.fromkeys(name for name in images if name not in known)
    if crane is not None:
        return pull_layouts(wanted, architectures, source_settings(cluster), cache, crane)
    return cached_layouts(wanted, architectures, cache)
