"""The cluster objects of tenants: namespaces, quotas, defaults, RBAC permissions and isolation policies."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from kbootstrap.components.cluster.inventory_objects import KEEP_ANNOTATION
from kbootstrap.components.cluster.tenant_admission import admission_policies
from kbootstrap.components.cluster.tenant_hostnames import hostname_policies
from kbootstrap.components.store_auth import VIEWS
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.sections.addons import INGRESS_PORTS, PART_OF, enabled_addons, ingress_controllers
from kbootstrap.model.sections.network import Network
from kbootstrap.model.sections.tenants import LABEL as TENANT
from kbootstrap.model.sections.tenants import Rules

NAME = "kbootstrap"
"""The name of kbootstrap's objects in a tenant's namespace."""

_RBAC = "rbac.authorization.k8s.io"
_NAMESPACE_NAME = "kubernetes.io/metadata.name"
_MAX_SUBNETS = 8192
"""The most subnets that a NetworkPolicy lists. More would approach etcd's object size limit."""
_FORBIDDEN_SCOPES = {
    "priority": {
        "scopeName": "PriorityClass",
        "operator": "In",
        "values": ["system-cluster-critical", "system-node-critical"],
    },
    "affinity": {"scopeName": "CrossNamespacePodAffinity", "operator": "Exists"},
}
"""Quota scopes of pods that displace other tenants' pods, through preemption or cross-namespace anti-affinity."""


def tenant_objects(cluster: Cluster, manifests: Collection[Object] = ()) -> tuple[Object, ...]:
    """All objects of the inventory's tenants; none without tenants. The hostnames in `manifests` are protected."""
    tenants, level = cluster.settings.tenants, cluster.settings.kube_apiserver.pod_security
    if not tenants:
        return ()
    return (
        *admission_policies(cluster),
        *hostname_policies(cluster, manifests),
        *_addon_ingress_policies(cluster),
        *(
            item
            for name, tenant in tenants.items()
            for namespace in tenant.namespaces
            for item in _in_namespace(cluster, name, namespace, tenant.rules(namespace, level))
        ),
    )


def _in_namespace(cluster: Cluster, tenant: str, namespace: str, rules: Rules) -> Iterator[Object]:
    labels = {TENANT: tenant, "pod-security.kubernetes.io/enforce": rules.pod_security}
    yield _object("v1", "Namespace", namespace, labels=labels, annotations={KEEP_ANNOTATION: "true"})
    yield _object(
        "networking.k8s.io/v1",
        "NetworkPolicy",
        NAME,
        namespace,
        annotations={KEEP_ANNOTATION: "true"},
        spec=_egress_spec(cluster, tenant),
    )
    if rules.quota:
        yield _object("v1", "ResourceQuota", NAME, namespace, spec={"hard": rules.quota})
    for name, scope in _FORBIDDEN_SCOPES.items():
        none = {"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [scope]}}
        yield _object("v1", "ResourceQuota", f"{NAME}-{name}", namespace, spec=none)
    limits = {"type": "Container", "defaultRequest": rules.defaults.requests}
    limits |= {"default": rules.defaults.limits} if rules.defaults.limits else {}
    yield _object("v1", "LimitRange", NAME, namespace, spec={"limits": [limits]})
    for role, groups in rules.access:
        if groups:
            yield _object(
                f"{_RBAC}/v1",
                "RoleBinding",
                f"{NAME}-{role}",
                namespace,
                roleRef={"apiGroup": _RBAC, "kind": "ClusterRole", "name": role},
                subjects=[{"apiGroup": _RBAC, "kind": "Group", "name": group} for group in groups],
            )


def _egress_spec(cluster: Cluster, tenant: str) -> Mapping[str, Any]:
    """The NetworkPolicy spec that denies a tenant egress to other tenants and add-ons, except to ingress ports.

    These are egress rules, because at the receiving end a node's traffic has a source address in the pod CIDR.
    """
    network, addons = cluster.settings.network, cluster.settings.addons
    no_tenant = {"key": TENANT, "operator": "DoesNotExist"}
    of_addons = sorted({"kube-system", *(addon.addon.namespace for addon in enabled_addons(addons))})
    names = [addon.name for addon in enabled_addons(addons)]
    peers = [
        {"namespaceSelector": {"matchLabels": {TENANT: tenant}}},
        {"namespaceSelector": {"matchExpressions": [no_tenant, _expression(_NAMESPACE_NAME, "NotIn", of_addons)]}},
        _pods(of_addons, "NotIn", names),
        *_outside_pods(network),
    ]
    rules: list[Mapping[str, Any]] = [{"to": peers}]
    if controllers := list(ingress_controllers(addons)):
        ports = [{"port": port, "protocol": "TCP"} for port in INGRESS_PORTS.values()]
        rules.append({"to": [_pods(of_addons, "In", controllers)], "ports": ports})
    return {"podSelector": {}, "policyTypes": ["Egress"], "egress": rules}


def _outside_pods(network: Network) -> Iterator[Mapping[str, Any]]:
    """NetworkPolicy peers for all addresses outside of the pod CIDRs."""
    yield {"ipBlock": {"cidr": "0.0.0.0/0", "except": [str(cidr) for cidr in (network.pods, *network.former_pods)]}}
    if network.pods6:
        yield {"ipBlock": {"cidr": "::/0", "except": [str(network.pods6)]}}


def _addon_ingress_policies(cluster: Cluster) -> Iterator[Object]:
    """NetworkPolicies that keep tenants' pods from metrics and logs, and all pods from the views, which have no login.

    They admit the nodes, so there are none where the nodes' addresses are unknown.
    """
    network = cluster.settings.network
    if (addresses := network.flannel_node_addresses(_MAX_SUBNETS)) is None:
        return
    others = {"namespaceSelector": {"matchExpressions": [{"key": TENANT, "operator": "DoesNotExist"}]}}
    nodes = [*_outside_pods(network), *({"ipBlock": {"cidr": str(cidr)}} for cidr in addresses)]
    for addon in enabled_addons(cluster.settings.addons):
        if addon.addon.private:
            peers = nodes if addon.name == VIEWS else [others, *nodes]  # the views' only client is the API's proxy
            spec = {"podSelector": {"matchLabels": {PART_OF: addon.name}}, "ingress": [{"from": peers}]}
            yield _object("networking.k8s.io/v1", "NetworkPolicy", f"{NAME}-tenants", addon.addon.namespace, spec=spec)


def _pods(namespaces: list[str], operator: str, addons: list[str]) -> Mapping[str, Any]:
    """A NetworkPolicy peer: the pods in `namespaces` that are (`In`) or are not (`NotIn`) part of `addons`."""
    peer = {"namespaceSelector": {"matchExpressions": [_expression(_NAMESPACE_NAME, "In", namespaces)]}}
    return peer | ({"podSelector": {"matchExpressions": [_expression(PART_OF, operator, addons)]}} if addons else {})


def _expression(key: str, operator: str, values: list[str]) -> Mapping[str, Any]:
    return {"key": key, "operator": operator, "values": values}


def _object(
    api: str,
    kind: str,
    name: str,
    namespace: str | None = None,
    labels: Mapping[str, str | None] | None = None,
    annotations: Mapping[str, str] | None = None,
    **content: object,
) -> Object:
    metadata = {"name": name, "namespace": namespace, "labels": labels, "annotations": annotations}
    return {
        "apiVersion": api,
        "kind": kind,
        "metadata": {key: value for key, value in metadata.items() if value},
        **content,
    }
