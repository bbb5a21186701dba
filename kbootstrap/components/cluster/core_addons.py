"""The core objects of every cluster: RBAC for its components, and DNS. Applied from the first control-plane host."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from http import HTTPStatus
from ipaddress import IPv4Address, IPv6Address
from typing import Any

import yaml

from kbootstrap.components.cluster.corefile import METRICS_PORT, corefile
from kbootstrap.components.cluster.kubeadm_objects import RELEASE_COREDNS, remove_kube_proxy
from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.manifests import DIRECTORY, ManagedObjects, Manifests, digest_of
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.apiserver_config import KUBELET_CLIENT_USER
from kbootstrap.components.node import network_policies
from kbootstrap.components.node.flannel import USER as FLANNEL_USER
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.kubernetes.nodes import LOCAL_DNS, UNINITIALIZED
from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.facts.kubernetes.policies import KUBE_ROUTER_ROLE
from kbootstrap.kube.requests import ApiRequest
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.manifests import ObjectKey
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.model.sections.dns import FORMER_PORT, PORT
from kbootstrap.pki.ca import Pki
from kbootstrap.render.renderer import render, render_file
from kbootstrap.shell import joined, sh
from kbootstrap.steps.effects import DnsSetup, ReconfiguresDns
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

DNS_REPLICAS = 2
DNS_WORKLOADS = sh(t"deployment,daemonset --selector=k8s-app=kube-dns")
"""kubectl's arguments for all of CoreDNS in kube-system."""
CORE_MANIFESTS = (DIRECTORY / "rbac.yaml", DIRECTORY / "coredns.yaml")
"""Where the first control-plane host keeps the core objects as they were last applied."""


_NAME = "extension-apiserver-authentication"
_CONFIG_MAP = ResponseTo(ApiRequest(f"/api/v1/namespaces/kube-system/configmaps/{_NAME}"))


@dataclass(frozen=True, slots=True)
class CoreDns:
    """Template variables of the CoreDNS manifest."""

    image: str
    address: IPv4Address
    corefile: str = ""
    replicas: int = 1
    min_hosts: int = 1
    resources: Mapping[str, object] = field(default_factory=dict)
    local_resources: Mapping[str, object] = field(default_factory=dict)
    api_address: IPv4Address | None = None
    """Set only during a Service CIDR migration, because pods keep the API address that they started with."""
    address6: IPv6Address | None = None
    local: str = ""
    """The name of the DaemonSet, if each node has a pod for its own clients. The Deployment is then their fallback."""
    port: int = PORT
    health_port: int = 8080
    ready_port: int = 8181
    metrics_port: int = METRICS_PORT
    uninitialized: str = UNINITIALIZED


def is_first_control_plane(ctx: HostContext) -> bool:
    """Whether this is the host that cluster objects are applied from."""
    return ctx.host == ctx.cluster.first_control_plane


def managed_nodes(ctx: HostContext) -> list[Host]:
    """The run's nodes whose Node objects this host updates: all on the first control-plane host, none elsewhere."""
    return [
        node
        for node in ctx.cluster.nodes
        if is_first_control_plane(ctx) and (ctx.limit is None or node.name in ctx.limit)
    ]


def rbac(ctx: HostContext) -> list[Step]:
    """Apply the RBAC permissions of flannel and kube-router, and those of the apiservers for the kubelet API.

    Healthy when `kubectl logs` works and flanneld's journal has no "forbidden".
    """
    if not is_first_control_plane(ctx):
        return []
    permissions = Manifests.from_yaml("rbac", _rbac_yaml(ctx.cluster))
    return [permissions, RetiredCas(ctx.pki)] if ctx.pki.rotation.retired else [permissions]


def coredns(ctx: HostContext) -> list[Step]:
    """Deploy CoreDNS, spread across hosts.

    Healthy when the Deployment kube-system/coredns has all its replicas.
    """
    return [_coredns(ctx)] if is_first_control_plane(ctx) else []


def kubeadm_dns(ctx: HostContext) -> list[Step]:
    """Delete kubeadm's Deployment coredns, and leave its pods to the component `coredns`.

    Healthy when that Deployment has kbootstrap's label.
    """
    return [RELEASE_COREDNS] if is_first_control_plane(ctx) else []


def kubeadm_proxy(ctx: HostContext, *, wait: bool = False) -> list[Step]:
    """Delete kubeadm's DaemonSet kube-proxy, unless Services are left to the user.

    Healthy when `kubectl -n kube-system get daemonset kube-proxy` finds none.
    """
    is_replaced = is_first_control_plane(ctx) and ctx.cluster.settings.kube_proxy.mode != "none"
    return [remove_kube_proxy(wait=wait)] if is_replaced else []


def core_objects(cluster: Cluster) -> tuple[str, ...]:
    """The API paths of the RBAC and CoreDNS objects that kbootstrap creates in every cluster."""
    return _core_objects(_rbac_yaml(cluster))


@cache
def _core_objects(rbac_yaml: bytes) -> tuple[str, ...]:
    any_dns = CoreDns("", IPv4Address(0))  # names do not depend on it
    text = rbac_yaml + b"\n---\n" + render("addons/coredns.yaml.j2", any_dns)
    return tuple(map(object_path, yaml.load_all(text, Loader=yaml.CSafeLoader)))


def _rbac_yaml(cluster: Cluster) -> bytes:
    return render_file(
        "addons/rbac.yaml.j2",
        policies_user=network_policies.USER if has_kube_router(cluster.settings.addons) else None,
        policies_role=KUBE_ROUTER_ROLE,
        flannel_user=FLANNEL_USER if cluster.settings.network.has_flannel else None,
        kubelet_client_user=KUBELET_CLIENT_USER,
        public_discovery=cluster.settings.service_accounts.public_discovery,
    )


def dns_service(ctx: HostContext) -> Mapping[str, Any]:
    """The manifest of the cluster's DNS Service, as kbootstrap applies it."""
    return next(item for item in _coredns(ctx).objects if item["kind"] == "Service")


def _coredns(ctx: HostContext) -> Manifests:
    cluster, dns = ctx.cluster, ctx.cluster.settings.dns
    default_replicas = min(DNS_REPLICAS, len(cluster.nodes))
    context = CoreDns(
        image=ctx.release.image_reference("coredns"),
        address=cluster.dns_addresses[0],
        corefile=corefile(cluster, with_former_port=ctx.dns_port == FORMER_PORT or not ctx.kubeadm_defaults),
        replicas=dns.replicas or default_replicas,
        min_hosts=min(dns.replicas or default_replicas, default_replicas),
        resources=dns.resources.with_defaults(cpu="100m"),
        local_resources=dns.resources.with_defaults(cpu="25m"),
        port=ctx.dns_port,
        api_address=cluster.service_addresses[0] if cluster.settings.network.former_services else None,
        address6=cluster.dns_address6,
        local=LOCAL_DNS if ctx.fast_failover and len(cluster.nodes) > 1 else "",
    )
    manifests = Manifests.from_yaml("coredns", render("addons/coredns.yaml.j2", context))
    return _DnsManifests(manifests.name, manifests.objects, manifests.content, cluster.domains)


@dataclass(frozen=True, slots=True)
class _DnsManifests(Manifests):
    """CoreDNS's objects. A change of its Corefile or its pods says so, for a trial before it is applied."""

    domains: Sequence[str]

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        change, existing = Manifests.diff(self, facts, touched), facts[ManagedObjects.of(self.objects)]
        wanted = [item for item in self.objects if item["kind"] in ("ConfigMap", "Deployment")]
        live = [existing[key] for key in map(ObjectKey.of, wanted) if key in existing]
        if change is None or len(live) < len(wanted) or [*map(digest_of, live)] == [*map(digest_of, wanted)]:
            return change
        return replace(change, effects=frozenset({ReconfiguresDns(self._setup(*live), self._setup(*wanted))}))

    def _setup(self, config: Mapping[str, Any], deployment: Mapping[str, Any]) -> DnsSetup:
        text = (config.get("data") or {}).get("Corefile", "")
        domain = next((domain for domain in self.domains if domain in text.split()), self.domains[0])
        return DnsSetup(text, json.dumps(deployment["spec"]["template"]["spec"]), domain)


@dataclass(frozen=True, slots=True)
class RetiredCas:
    """A step that resets the ConfigMap to the cluster's CAs if it has a retired one, or cannot be read.

    The apiservers add their CAs to it, but remove one only when it expires (k8s.io/kubernetes,
    clusterauthenticationtrust). A restore brings back the CAs of its backup.
    """

    pki: Pki

    def needs(self) -> Sequence[Fact[Any]]:
        return (_CONFIG_MAP,)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        cas = {"client-ca-file": self.pki.kubernetes, "requestheader-client-ca-file": self.pki.front_proxy}
        response = facts[_CONFIG_MAP]
        bundle = "".join((response.body.get("data") or {}).get(key, "") for key in cas)
        if response.status == HTTPStatus.OK and not self.pki.rotation.is_retired(bundle.encode()):
            return None
        patch = json.dumps({"data": {key: ca.certificate.decode(errors="replace") for key, ca in cas.items()}})
        target = sh(t"--namespace=kube-system configmap/{_NAME}")
        commands = (sh(t"wait --for=create {target}"), sh(t"patch {target} --type=merge --patch={patch}"))
        return Change(
            title=f"remove retired CAs from ConfigMap kube-system/{_NAME}",
            script=joined(with_retries(kubectl(command)) for command in commands),
            fingerprint=fingerprint("retired-cas"),
        )
