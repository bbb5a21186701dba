"""Whether the add-ons of an inventory go with its cluster, and with people's own objects."""

from collections.abc import Iterator

from kbootstrap.model.addons import chosen, ingress_controllers, misfits
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.finding import Finding
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.tenants import ENTRY as TENANTS


def versions(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """They run on the cluster's Kubernetes."""
    for name, fit in misfits(cluster.settings.addons, cluster.kubernetes):
        yield Finding(("addons", name), f"it does not run on Kubernetes {cluster.kubernetes}", f"it needs {fit}")


def volumes(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Those that need volumes get some."""
    there = list(chosen(cluster.settings.addons))
    if any(one.addon.storage_class and getattr(one.settings, "default_class", True) for one in there):
        return
    for one in there:
        if one.addon.volumes:
            hint = "add `local-path: {}`, unless the cluster has a default StorageClass from elsewhere"
            yield Finding(one.place, "it needs volumes, and no add-on makes them", hint, warning=True)


def needs(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """The keys that a key needs are set, and those that it excludes are not."""
    for one in chosen(cluster.settings.addons):
        for key, setting in one.addon.settings.items():
            missing = [other for other in setting.needs if getattr(one.settings, other) is None]
            if missing and key in one.settings.model_fields_set:
                yield Finding((*one.place, key), f"it needs {' and '.join(missing)}", f"{missing[0]}: …")
            present = [other for other in setting.excludes if other in one.settings.model_fields_set]
            if present and key in one.settings.model_fields_set:
                yield Finding((*one.place, key), f"it replaces {' and '.join(present)}", "keep only one of them")


def policies(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """One alone enforces NetworkPolicies: what two forbid, neither can allow."""
    for one in chosen(cluster.settings.addons):
        if one.addon.enforces_policies and cluster.settings.network.enforces_policies:
            message = "your network plugin enforces NetworkPolicies already, by `network.enforces_policies`"
            yield Finding(one.place, message, "leave one of the two out")


def names(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Objects are known by the name of their entry, and so are ingress controllers."""
    taken = {one.name: f"{one.name} is the name of an add-on" for one in chosen(cluster.settings.addons)}
    for name in cluster.settings.ingress_controllers:
        if name in taken:
            yield Finding(("ingress_controllers", name), taken[name], "another name")
    for one in chosen(cluster.settings.addons):
        if one.addon.chart and one.name in cluster.settings.charts:
            yield Finding(("charts", one.name), taken[one.name], "leave it out: the add-on brings this chart")
    if cluster.settings.tenants:
        taken[TENANTS] = "this name is for the objects of `tenants`"
    for name, why in taken.items():
        if name in cluster.settings.manifests:
            yield Finding(("manifests", name), why, "another name")


def acme(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Somebody answers the ACME server: a controller of people's own may be among their charts and manifests."""
    settings = getattr(cluster.settings.addons, "cert-manager")
    if settings is None or settings.email is None or cluster.settings.charts or cluster.settings.manifests:
        return
    if settings.ingress_class not in ingress_controllers(cluster.settings.addons):
        message = f"no add-on serves Ingresses of the class {settings.ingress_class!r}, which answer the ACME server"
        hint = "`addons: {traefik: {}}` does; with a controller of your own, all is well"
        yield Finding(("addons", "cert-manager", "email"), message, hint, warning=True)
