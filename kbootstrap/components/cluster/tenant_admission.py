"""Admission policies that deny what RBAC and Pod Security allow a tenant, but would reach beyond its namespaces."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.components.cluster.inventory_objects import OWNER
from kbootstrap.components.node.kubelet import CONTROL_PLANE_TAINT
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.sections.addons import known_addons, node_ports
from kbootstrap.model.sections.tenants import LABEL

_WRITES = ("CREATE", "UPDATE")

_API = "admissionregistration.k8s.io/v1"
_KIND = "ValidatingAdmissionPolicy"
_MEMBERS = "!authorizer.group('').resource('namespaces').name(request.namespace).check('delete').allowed()"
"""CEL: the user may not delete the namespace. This matches its members and the controllers that act for them."""
_VOLUMES = (
    *("configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image"),
    *("persistentVolumeClaim", "projected", "secret"),
)
"""The volume types of the `restricted` Pod Security Standard. With others, such as nfs, a pod can mount anything."""


def admission_policies(cluster: Cluster) -> Iterator[Object]:
    """The ValidatingAdmissionPolicies and bindings for tenants' NetworkPolicies, RoleBindings, Services and pods."""
    for admission in (_object_policy(cluster), _pod_policy(cluster)):
        yield admission
        yield binding(admission)


def _object_policy(cluster: Cluster) -> Object:
    ports = _reserved_ports(cluster)
    forbidden = {
        "change this": (
            "request.resource.resource != 'services' && oldObject != null"
            f" && '{OWNER}' in oldObject.metadata.?labels.orValue({{}})"
        ),
        "make egress rules": (
            "request.resource.resource == 'networkpolicies' && object != null && has(object.spec.egress)"
        ),
        "give a Service external IPs": (
            f"request.resource.resource == 'services' && {_adds('{}.spec.?externalIPs.orValue([])', 'true')}"
        ),
    }
    if ports:
        used = (
            "({0}.spec.?ports.orValue([]).map(p, p.?nodePort.orValue(0)) + [{0}.spec.?healthCheckNodePort.orValue(0)])"
        )
        forbidden[f"use the ingress controllers' NodePorts ({', '.join(map(str, ports))})"] = (
            f"request.resource.resource == 'services' && {_adds(used, f'item in {ports}')}"
        )
    rules = [
        rule("networking.k8s.io", ["networkpolicies"], (*_WRITES, "DELETE")),
        rule("rbac.authorization.k8s.io", ["rolebindings"], ("UPDATE", "DELETE")),
        rule("", ["services"]),
    ]
    validations = [forbid(test, f"only administrators of the cluster {what}") for what, test in forbidden.items()]
    return policy("kbootstrap-tenants", rules, validations)


def _reserved_ports(cluster: Cluster) -> list[int]:
    """The NodePorts denied to tenants: the add-ons' ports, and their defaults unless the inventory reassigns them."""
    settings = cluster.settings
    defaults = {
        setting.default
        for addon in known_addons().values()
        for setting in addon.settings.values()
        if setting.type == "node_port" and isinstance(setting.default, int)
    }
    used = {application.node_port for application in settings.applications.values()}
    used |= {
        port
        for controller in settings.ingress_controllers.values()
        for port in (controller.node_port, controller.tls_node_port)
    }
    return sorted((defaults - used) | {port for *_, port in node_ports(settings.addons)})


def _pod_policy(cluster: Cluster) -> Object:
    allowed = " || ".join(f"has(volume.{kind})" for kind in _VOLUMES)
    validations = [
        forbid(
            f"oldObject == null && !object.spec.?volumes.orValue([]).all(volume, {allowed})",
            f"a tenant's pods may only have volumes of these types: {', '.join(_VOLUMES)}",
        )
    ]
    if tainted := [host.name for host in cluster.control_planes if not host.is_worker]:
        taint = CONTROL_PLANE_TAINT
        tolerates = (
            f"item.?key.orValue('') in ['', '{taint.key}'] && item.?effect.orValue('') in ['', '{taint.effect}']"
        )
        validations += [
            forbid(
                _adds("{}.spec.?tolerations.orValue([])", tolerates),
                f"a tenant's pods may not run on the control plane: remove the toleration that matches {taint.key}",
            ),
            forbid(
                f"oldObject == null && object.spec.?nodeName.orValue('') in {json.dumps(tainted)}",
                "a tenant's pods may not run on the control plane: remove nodeName",
            ),
        ]
    unprivileged = {"key": "pod-security.kubernetes.io/enforce", "operator": "NotIn", "values": ["privileged"]}
    return policy("kbootstrap-tenant-pods", [rule("", ["pods"])], validations, namespaces=[unprivileged])


def _adds(items: str, test: str) -> str:
    """CEL that is true if a request adds an `item` that passes `test` to a list in the requested object.

    `items` is the CEL expression for that list, with `{}` in place of the object.
    """
    new, old = items.format("object"), items.format("oldObject")
    return f"{new}.exists(item, {test} && (oldObject == null || !(item in {old})))"


def rule(group: str, resources: Sequence[str], operations: Sequence[str] = _WRITES) -> Mapping[str, Any]:
    """Return one of an admission policy's `resourceRules`: it matches `operations` on `resources` of `group`."""
    return {"apiGroups": [group], "apiVersions": ["*"], "operations": [*operations], "resources": [*resources]}


def forbid(test: str, message: str) -> Mapping[str, str]:
    """Return an admission policy validation that denies a request with `message` if the CEL `test` is true."""
    return {"expression": f"!({test})", "message": message}


def policy(
    name: str,
    rules: Sequence[Mapping[str, Any]],
    validations: Sequence[Mapping[str, str]],
    *,
    namespaces: Sequence[Mapping[str, Any]] = (),
    conditions: Mapping[str, str] | None = None,
    **more: object,
) -> Object:
    """A ValidatingAdmissionPolicy for tenant members' requests, narrowed by `namespaces` and `conditions`."""
    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {
            "namespaceSelector": {"matchExpressions": [{"key": LABEL, "operator": "Exists"}, *namespaces]},
            "resourceRules": [*rules],
        },
        "matchConditions": [
            {"name": key, "expression": test} for key, test in {"members": _MEMBERS, **(conditions or {})}.items()
        ],
        "validations": [*validations],
        **more,
    }
    return {"apiVersion": _API, "kind": _KIND, "metadata": {"name": name}, "spec": spec}


def binding(of: Object, suffix: str = "", **more: object) -> Object:
    """Return the ValidatingAdmissionPolicyBinding that enforces the policy `of`."""
    name = of["metadata"]["name"]
    spec = {"policyName": name, "validationActions": ["Deny"], **more}
    return {"apiVersion": _API, "kind": f"{_KIND}Binding", "metadata": {"name": f"{name}{suffix}"}, "spec": spec}
