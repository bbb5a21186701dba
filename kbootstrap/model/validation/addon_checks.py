"""Checks that an inventory's add-ons are compatible with its cluster and with the user's own objects."""

from collections.abc import Iterator

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.sections.addons import chosen, ingress_controllers, misfits
from kbootstrap.model.sections.tenants import ENTRY as TENANTS
from kbootstrap.model.validation.finding import Finding


def versions(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that the add-ons support the cluster's Kubernetes version."""
    for name, fit in misfits(cluster.settings.addons, cluster.kubernetes):
        yield Finding(("addons", name), f"it does not run on Kubernetes {cluster.kubernetes}", f"it needs {fit}")


def volumes(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Warn about add-ons that need volumes when no add-on provides a default StorageClass."""
    enabled = list(chosen(cluster.settings.addons))
    if any(one.addon.storage_class and getattr(one.settings, "default_class", True) for one in enabled):
        return
    for one in enabled:
        if one.addon.volumes:
            hint = "add `local-path: {}`, unless the cluster has a default StorageClass from elsewhere"
            yield Finding(one.place, "it needs volumes, and no add-on provisions them", hint, warning=True)


def needs(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that the keys a setting needs are set, and that the keys it excludes are not."""
    for one in chosen(cluster.settings.addons):
        for key, setting in one.addon.settings.items():
            missing = [other for other in setting.needs if getattr(one.settings, other) is None]
            if missing and key in one.settings.model_fields_set:
                yield Finding((*one.place, key), f"it needs {' and '.join(missing)}", f"{missing[0]}: …")
            present = [other for other in setting.excludes if other in one.settings.model_fields_set]
            if present and key in one.settings.model_fields_set:
                yield Finding((*one.place, key), f"it replaces {' and '.join(present)}", "keep only one of them")


def policies(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that only one component enforces NetworkPolicies: with two, neither can allow what the other denies."""
    for one in chosen(cluster.settings.addons):
        if one.addon.enforces_policies and cluster.settings.network.enforces_policies:
            message = "your network plugin already enforces NetworkPolicies, according to `network.enforces_policies`"
            yield Finding(one.place, message, "remove one of the two")


def names(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that manifests, charts and ingress controllers do not reuse reserved names, which identify them."""
    taken = {one.name: f"{one.name} is the name of an add-on" for one in chosen(cluster.settings.addons)}
    for name in cluster.settings.ingress_controllers:
        if name in taken:
            yield Finding(("ingress_controllers", name), taken[name], "choose another name")
    for one in chosen(cluster.settings.addons):
        if one.addon.chart and one.name in cluster.settings.charts:
            yield Finding(("charts", one.name), taken[one.name], "remove it: the add-on installs this chart")
    if cluster.settings.tenants:
        taken[TENANTS] = "this name is reserved for the objects of `tenants`"
    for name, why in taken.items():
        if name in cluster.settings.manifests:
            yield Finding(("manifests", name), why, "choose another name")


def acme(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Warn if nothing serves ACME challenges, unless the user's charts or manifests might include a controller."""
    settings = getattr(cluster.settings.addons, "cert-manager")
    if settings is None or settings.email is None or cluster.settings.charts or cluster.settings.manifests:
        return
    if settings.ingress_class not in ingress_controllers(cluster.settings.addons):
        message = f"no add-on serves Ingresses of the class {settings.ingress_class!r}, which solve ACME challenges"
        hint = "`addons: {traefik: {}}` does; ignore this if you run your own controller"
        yield Finding(("addons", "cert-manager", "email"), message, hint, warning=True)
