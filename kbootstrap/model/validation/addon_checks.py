"""Checks that an inventory's add-ons are compatible with its cluster and with the user's own objects."""

from collections.abc import Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import (
    NETWORK_POLICIES,
    enabled_addons,
    implies_kube_router,
    incompatible_addons,
    ingress_controllers,
    without_addon,
)
from kbootstrap.model.sections.tenants import ENTRY as TENANTS


def check_versions(cluster: Cluster) -> Iterator[Problem]:
    """Check that the add-ons support the cluster's Kubernetes version."""
    addons = cluster.settings.addons
    written = without_addon(addons, NETWORK_POLICIES) if implies_kube_router(addons) else addons
    for name, supported in incompatible_addons(written, cluster.kubernetes):
        yield Problem.at(
            ("addons", name),
            f"this add-on does not run on Kubernetes {cluster.kubernetes}",
            f"it needs Kubernetes {supported}",
        )


def check_volumes(cluster: Cluster) -> Iterator[Problem]:
    """Warn about add-ons that need volumes when no add-on provides a default StorageClass."""
    enabled = list(enabled_addons(cluster.settings.addons))
    if any(entry.addon.storage_class and getattr(entry.settings, "default_class", True) for entry in enabled):
        return
    for entry in enabled:
        if entry.addon.volumes:
            hint = "add `local-path: {}`, unless the cluster has a default StorageClass from elsewhere"
            yield Problem.at(
                entry.location, "this add-on needs volumes, and no add-on provisions them", hint, warning=True
            )


def check_dependencies(cluster: Cluster) -> Iterator[Problem]:
    """Check that each add-on setting in use comes with the keys that it needs, and without those that it excludes."""
    for entry in enabled_addons(cluster.settings.addons):
        for key, setting in entry.addon.settings.items():
            missing = [other for other in setting.needs if getattr(entry.settings, other) is None]
            if missing and key in entry.settings.model_fields_set:
                yield Problem.at(
                    (*entry.location, key), f"this key needs {' and '.join(missing)}", f"set {missing[0]} too"
                )
            present = [other for other in setting.excludes if other in entry.settings.model_fields_set]
            if present and key in entry.settings.model_fields_set:
                yield Problem.at((*entry.location, key), f"this key replaces {' and '.join(present)}", "keep only one")


def check_policies(cluster: Cluster) -> Iterator[Problem]:
    """Check that only one component enforces NetworkPolicies: with two, neither can allow what the other denies."""
    network = cluster.settings.network
    if implies_kube_router(cluster.settings.addons):  # only during a migration, for the pods that are still on flannel
        return
    for entry in enabled_addons(cluster.settings.addons):
        if entry.addon.enforces_policies and network.enforces_policies and entry.name != network.cni:
            message = "your network plugin already enforces NetworkPolicies, according to `network.enforces_policies`"
            yield Problem.at(entry.location, message, "remove one of the two")


def check_names(cluster: Cluster) -> Iterator[Problem]:
    """Check that no manifest, chart or ingress controller has a name that an add-on or `tenants` already uses."""
    in_cluster = (entry.name for entry in enabled_addons(cluster.settings.addons) if not entry.addon.service)
    taken = {name: f"{name} is the name of an add-on" for name in in_cluster}
    for name in cluster.settings.ingress_controllers:
        if name in taken:
            yield Problem.at(("ingress_controllers", name), taken[name], "choose another name")
    for entry in enabled_addons(cluster.settings.addons):
        if entry.addon.chart and entry.name in cluster.settings.charts:
            hint = f"remove it: the add-on installs this chart, and takes `values` under addons.{entry.name}"
            yield Problem.at(("charts", entry.name), taken[entry.name], hint)
    if cluster.settings.tenants:
        taken[TENANTS] = "this name is reserved for the objects of `tenants`"
    for name, why in taken.items():
        if name in cluster.settings.manifests:
            yield Problem.at(("manifests", name), why, "choose another name")


def check_acme(cluster: Cluster) -> Iterator[Problem]:
    """Warn if cert-manager uses ACME and no ingress add-on serves its challenges, unless a chart or manifest might."""
    settings = getattr(cluster.settings.addons, "cert-manager")
    if settings is None or settings.email is None or cluster.settings.charts or cluster.settings.manifests:
        return
    if settings.ingress_class not in ingress_controllers(cluster.settings.addons):
        message = f"no add-on serves Ingresses of the class {settings.ingress_class!r}, which solve ACME challenges"
        hint = "`addons: {traefik: {}}` does; ignore this if you run your own controller"
        yield Problem.at(("addons", "cert-manager", "email"), message, hint, warning=True)
