"""A cluster with all add-ons."""

from dataclasses import replace

from kbootstrap.components.cluster.additions import inventory_objects
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import Object
from kbootstrap.pki.ca import Pki
from tests.support.golden.contexts import TOPOLOGIES, ctx

ADDONS = TOPOLOGIES["addons"]


def with_all_addons(topology: str) -> Cluster:
    """A cluster with every add-on."""
    of = TOPOLOGIES[topology]
    return replace(of, settings=of.settings.model_copy(update={"addons": ADDONS.settings.addons}))


def objects(name: str, of: Cluster = ADDONS, host: str = "cp1", pki: Pki | None = None) -> tuple[Object, ...]:
    """Return the objects of an add-on."""
    place = ctx(of, host)
    *_, step = inventory_objects(replace(place, keys=pki or place.keys))
    assert isinstance(step, InventoryObjects)
    return step.entries[name]
