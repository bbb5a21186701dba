"""The core objects of every cluster: RBAC for its components, and DNS. Applied from the first control-plane host."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from ipaddress import IPv4Address
from typing import Any

import yaml

from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.components.control_plane.kube_apiserver import KUBELET_CLIENT_USER
from kbootstrap.components.node import network_policies
from kbootstrap.components.node.flannel import USER as FLANNEL_USER
from kbootstrap.components.site import Site
from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import enforce_policies
from kbootstrap.render.renderer import render
from kbootstrap.steps.step import Step

DNS_REPLICAS = 2
DNS_PORT = 1053


@dataclass(frozen=True, slots=True)
class Rbac:
    """The users that get RBAC permissions."""

    policies_user: str | None
    """The user of the network policy add-on, if it is enabled."""
    flannel_user: str = FLANNEL_USER
    kubelet_client_user: str = KUBELET_CLIENT_USER


@dataclass(frozen=True, slots=True)
class CoreDns:
    """The cluster's DNS. It listens on a high port, as it is not root."""

    image: str
    address: IPv4Address
    domains: tuple[str, ...]
    replicas: int
    api_address: IPv4Address | None
    """Set only during a Service CIDR migration, because pods keep the API address that they started with."""
    port: int = DNS_PORT
    health_port: int = 8080
    ready_port: int = 8181


def is_first(site: Site) -> bool:
    """Whether this is the host that cluster objects are applied from."""
    return site.host == site.cluster.control_planes[0]


def rbac(site: Site) -> list[Step]:
    """Apply the RBAC permissions of flannel and kube-router, and those of the apiservers for the kubelet API.

    Healthy when `kubectl logs` works and flanneld's journal has no "forbidden".
    """
    if not is_first(site):
        return []
    return [Manifests.from_yaml("rbac", render("addons/rbac.yaml.j2", _rbac_settings(site.cluster)))]


def coredns(site: Site) -> list[Step]:
    """Deploy CoreDNS, spread across hosts.

    Healthy when the Deployment kube-system/coredns has all its replicas.
    """
    return [_coredns(site)] if is_first(site) else []


def core_objects(cluster: Cluster) -> tuple[str, ...]:
    """The API paths of the objects of `rbac` and `coredns`."""
    return _core_objects(_rbac_settings(cluster))


@cache
def _core_objects(settings: Rbac) -> tuple[str, ...]:
    any_dns = CoreDns("", IPv4Address(0), (), 0, None)  # names do not depend on it
    text = render("addons/rbac.yaml.j2", settings) + b"\n---\n" + render("addons/coredns.yaml.j2", any_dns)
    return tuple(map(object_path, yaml.load_all(text, Loader=yaml.CSafeLoader)))


def _rbac_settings(cluster: Cluster) -> Rbac:
    return Rbac(network_policies.USER if enforce_policies(cluster.settings.addons) else None)


def dns_service(site: Site) -> Mapping[str, Any]:
    """The cluster's DNS Service."""
    return next(item for item in _coredns(site).objects if item["kind"] == "Service")


def _coredns(site: Site) -> Manifests:
    cluster = site.cluster
    context = CoreDns(
        image=site.release.image_reference("coredns"),
        address=cluster.dns_addresses[0],
        domains=cluster.domains,
        replicas=min(DNS_REPLICAS, len(cluster.nodes)),
        api_address=cluster.service_addresses[0] if cluster.settings.network.former_services else None,
    )
    return Manifests.from_yaml("coredns", render("addons/coredns.yaml.j2", context))
