"""Bundles of earlier releases lack the image of the stores' auth proxies. They still install, with open stores."""

from collections.abc import Sequence

from kbootstrap.components import store_auth
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.images import ImageChooser
from kbootstrap.planning.installed import InstalledArtifacts


def dispensable_images(cluster: Cluster) -> tuple[str, ...]:
    """Return the catalog names of the images that a bundle may lack."""
    has_views = settings_of(cluster.settings.addons, store_auth.VIEWS) is not None  # which run it, too
    return (store_auth.IMAGE,) if store_auth.enabled_stores(cluster) and not has_views else ()


def lacks_auth_image(hosts: InstalledArtifacts, nodes: Sequence[str]) -> bool:
    """Whether the stores must stay open, which is reported. Never if a node has the image, or can get it."""
    cluster, release = hosts.cluster, release_of(hosts.cluster)
    if cluster.settings.artifacts.source != "cache" or not dispensable_images(cluster):
        return False
    image = ImageName.parse(release.image_reference(store_auth.IMAGE))
    try:
        ImageChooser(hosts, {image: release.ref(store_auth.IMAGE)}).choose(nodes)
    except ArtifactError:
        stores = " and ".join(store_auth.enabled_stores(cluster))
        text = (
            f"any pod can read and write the data of {stores}, since the bundle or cache lacks {image}:"
            " run `kbootstrap up` with a new bundle, from `kbootstrap bundle create -i INVENTORY`"
        )
        hosts.emit(Note(text, level="warning"))
        return True
    return False
