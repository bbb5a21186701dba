"""What the inventory adds to the cluster, from the first control-plane host: add-ons, tenants, people's manifests."""

from collections.abc import Iterator, Mapping

from kbootstrap.components.cluster import addon_files
from kbootstrap.components.cluster.addons import coredns, is_first, rbac
from kbootstrap.components.cluster.changes import NAMESPACE
from kbootstrap.components.cluster.charts import installed
from kbootstrap.components.cluster.gateway_api import outdated_crds
from kbootstrap.components.cluster.inventory_objects import PERMANENT, InventoryObjects, Memory
from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.components.cluster.namespaces import (
    Namespaces,
    named_namespaces,
    namespace_object,
    templated_namespaces,
)
from kbootstrap.components.cluster.tenants import tenant_objects
from kbootstrap.components.site import Site
from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.facts.api import is_own
from kbootstrap.model.addons import chosen
from kbootstrap.model.manifests import Known, Object, ObjectKey, Reading
from kbootstrap.model.tenants import ENTRY as TENANTS
from kbootstrap.steps.step import Step

MOST_BYTES = 2**20
"""What a Secret may hold (Kubernetes' MaxSecretSize); the definitions of a large operator take a third of it."""


def inventory_objects(site: Site) -> list[Step]:
    """Add-ons, tenants and manifests, applied together.

    Healthy when `kubectl get` finds their objects.
    """
    if not is_first(site):
        return []
    known: Known = {
        ObjectKey.of(item): f"what every cluster has ({step.name})"
        for step in (*rbac(site), *coredns(site))
        if isinstance(step, Manifests)
        for item in step.objects
    }
    addons = _of_addons(site, known)
    tenants = tenant_objects(site.cluster, [item for objects in site.manifests.values() for item in objects])
    known |= {ObjectKey.of(item): "the inventory's tenants" for item in tenants}
    problems = [*_problems(site, known), *outdated_crds(site)]
    if problems:
        raise InvalidInput("the inventory's manifests cannot be applied; nothing was done", problems)
    entries = {**addons, **({TENANTS: tenants} if tenants else {}), **site.manifests}
    objects = InventoryObjects(entries, _late(site, entries), namespaces=named_namespaces(site))
    return [*_namespaces(site, entries), objects]


def custom_objects(site: Site) -> list[Step]:
    """Objects of kinds that a chart may have brought: of add-ons, and of people's manifests.

    Healthy when `kubectl get` finds them.
    """
    if not is_first(site) or not _has_charts(site):
        return []
    entries = {**_of_addons(site, {}), **site.manifests}
    late = _late(site, entries)
    return [InventoryObjects(entries, late, after_charts=True, namespaces=named_namespaces(site))] if late else []


def _namespaces(site: Site, entries: Mapping[str, tuple[Object, ...]]) -> list[Step]:
    """The step that creates the namespaces of charts and entries, except those that are objects of an entry."""
    keys = [ObjectKey.of(item) for objects in entries.values() for item in objects]
    declared = PERMANENT | {key.name for key in keys if key[:2] == NAMESPACE}
    wanted = {name: namespace_object(name) for name in sorted(named_namespaces(site))}
    used = {*wanted, *(key.namespace for key in keys)}
    wanted |= {name: item for name, item in templated_namespaces(site).items() if name in used}
    wanted = {name: item for name, item in wanted.items() if name not in declared}
    return [Namespaces(wanted)] if wanted else []


def _has_charts(site: Site) -> bool:
    """Whether releases may be installed or repaired in this run."""
    return bool(site.charts or installed(site))


def _late(site: Site, entries: Mapping[str, tuple[Object, ...]]) -> frozenset[ObjectKey]:
    """Objects that wait for charts."""
    items = (item for objects in entries.values() for item in objects) if _has_charts(site) else ()
    return frozenset(ObjectKey.of(item) for item in items if not is_own(item["apiVersion"]))


def _of_addons(site: Site, known: Known) -> dict[str, tuple[Object, ...]]:
    """The objects of each add-on. Raises InvalidInput: an object that cannot be read would be deleted."""
    found = {}
    for one in chosen(site.cluster.settings.addons):
        reading = Reading(known)
        for file, text in addon_files.manifests(site, one).items():
            reading.take(text, f"the add-on {one.name}, {file}")
        if reading.problems:
            raise InvalidInput(f"the add-on {one.name} cannot be rendered; nothing was done", reading.problems)
        if reading.objects:
            found[one.name] = tuple(reading.objects)
    return found


def _problems(site: Site, known: Known) -> Iterator[Problem]:
    """What two would write, and what is too large to be remembered."""
    for name, objects in site.manifests.items():
        for key in map(ObjectKey.of, objects):
            if key in known:
                yield Problem(f"manifests.{name}: {key} belongs to {known[key]}", hint="leave it out")
        size = len(Memory(name, objects).content)
        if size > MOST_BYTES:
            yield Problem(
                f"manifests.{name}: {size / 2**20:.1f} MiB are too much for one entry", hint="make it several"
            )
