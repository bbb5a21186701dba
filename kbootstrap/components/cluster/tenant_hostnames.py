"""Hostname ownership: a tenant owns the hostnames that the inventory assigns it, or else those that it uses first.

The apiserver enforces both, without a webhook. For first use, the routes of other namespaces are the parameters of a
policy. A binding selects parameters in one namespace only, so every namespace that the inventory knows has a binding.
"""

import json
from collections.abc import Collection, Iterator, Mapping

from kbootstrap.components.cluster.inventory_objects import KEEP_ANNOTATION
from kbootstrap.components.cluster.tenant_admission import binding, forbid, policy, rule
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.sections.addons import enabled_addons, serve_gateways
from kbootstrap.model.sections.tenants import LABEL

_GATEWAY, _CERT_MANAGER = "gateway.networking.k8s.io", "cert-manager.io"
_ROUTES = ("HTTPRoute", "GRPCRoute", "TLSRoute")
_RULES = (
    rule("networking.k8s.io", ["ingresses"]),
    rule(_GATEWAY, [f"{kind.lower()}s" for kind in _ROUTES]),
    rule(_CERT_MANAGER, ["certificates", "certificaterequests"]),
)
_CONDITIONS = {
    "changed": "oldObject == null || object.spec != oldObject.spec",
    # A namespace's own Issuer is not trusted by others.
    "public": f"request.kind.group != '{_CERT_MANAGER}'"
    " || dyn(object).spec.issuerRef.?kind.orValue('') == 'ClusterIssuer'",
}
_NAMES = (
    "(dyn({0}).spec.?rules.orValue([]).map(rule, rule.?host.orValue(''))"
    " + dyn({0}).spec.?hostnames.orValue([]) + dyn({0}).spec.?dnsNames.orValue([])"
    " + [dyn({0}).spec.?commonName.orValue('')]).filter(name, name != '').map(name, name.lowerAscii())"
)
"""CEL: the hostnames of an Ingress, a route or a Certificate."""
_COVERS = "({0} == {1} || {0}.startsWith('*.') && {1}.endsWith({0}.substring(1)))"
_OVERLAP = f"({_COVERS.format('name', 'other')} || {_COVERS.format('other', 'name')})"


def hostname_policies(cluster: Cluster, manifests: Collection[Object]) -> Iterator[Object]:
    """The admission policies and bindings that deny a tenant hostnames that others use, including in `manifests`."""
    given = _assignment_policy(cluster)
    yield from (given, binding(given))
    owners = _namespaces(cluster, manifests)
    yield from _first_use_policies(cluster, "networking.k8s.io/v1", "Ingress", owners)
    if serve_gateways(cluster.settings.addons):
        yield from _first_use_policies(cluster, f"{_GATEWAY}/v1", "HTTPRoute", owners)


def _assignment_policy(cluster: Cluster) -> Object:
    """The admission policy that enforces the hostnames assigned to tenants, and denies routes without a hostname."""
    tenants = cluster.settings.tenants
    reserved = [*(name for tenant in tenants.values() for name in tenant.hostnames), *_service_names(cluster, "*")]
    restricted = [name for name, tenant in tenants.items() if tenant.hostnames]
    catch_all = (
        "request.kind.kind == 'Ingress' && !(dyn(object).spec.?ingressClassName.orValue('') in variables.private)"
        " && (has(dyn(object).spec.defaultBackend)"
        " || dyn(object).spec.?rules.orValue([]).exists(rule, rule.?host.orValue('') == ''))"
        f" || request.kind.group == '{_GATEWAY}' && size(dyn(object).spec.?hostnames.orValue([])) == 0"
    )
    is_controller = (
        f"authorizer.group('{_CERT_MANAGER}').resource('certificaterequests').subresource('status')"
        ".check('update').allowed()"
    )
    validations = [
        forbid(catch_all, "a tenant's routes need a hostname: without one they would get other tenants' requests"),
        _forbid_name(
            f"variables.tenant in {json.dumps(restricted)} && name.contains('.')",
            "' is not among the hostnames of the tenant ' + variables.tenant",
        ),
        _forbid_name(
            f"{json.dumps(reserved)}.exists(other, {_OVERLAP})", "' belongs to another tenant, or to the cluster'"
        ),
        forbid(
            f"request.kind.kind == 'CertificateRequest' && !{is_controller}",
            "create a Certificate instead: the hostnames in a CertificateRequest cannot be checked",
        ),
    ]
    variables = [*_variables(cluster), {"name": "private", "expression": _of_tenant(_private_classes(cluster))}]
    return policy("kbootstrap-hostnames", _RULES, validations, conditions=_CONDITIONS, variables=variables)


def _first_use_policies(cluster: Cluster, api: str, kind: str, owners: Mapping[str, str | None]) -> Iterator[Object]:
    """The admission policy, bound per namespace, that denies a tenant hostnames used by a `kind` object outside it."""
    in_use = _forbid_name(f"{_NAMES.format('params')}.exists(other, {_OVERLAP})", "' is in use outside of this tenant'")
    first_use = policy(
        f"kbootstrap-hostnames-{kind.lower()}",
        _RULES,
        [in_use],
        conditions=_CONDITIONS,
        variables=_variables(cluster),
        paramKind={"apiVersion": api, "kind": kind},
    )
    # Once the last policy with parameters of a built-in kind is gone, an apiserver never watches that kind again
    # (k8s.io/apiserver, ensureParamsForPolicyLocked): a later policy would see stale Ingresses. So this one stays.
    stays = kind == "Ingress"
    yield _kept(first_use) if stays else first_use
    for namespace, owner in owners.items():
        others = [{"key": LABEL, "operator": "NotIn", "values": [owner]}] if owner else []
        policy_binding = binding(
            first_use,
            f".{namespace}",
            paramRef={"namespace": namespace, "selector": {}, "parameterNotFoundAction": "Allow"},
            matchResources={"namespaceSelector": {"matchExpressions": others} if others else {}},
        )
        yield _kept(policy_binding) if stays and namespace == "kube-system" else policy_binding


def _kept(item: Object) -> Object:
    return {**item, "metadata": {**item["metadata"], "annotations": {KEEP_ANNOTATION: "true"}}}


def _forbid_name(test: str, reason: str) -> Mapping[str, str]:
    """A validation that denies a hostname `name` not assigned to the tenant if it passes `test`. Arguments are CEL."""
    denied = f"variables.others.filter(name, {test})"
    return {"expression": f"size({denied}) == 0", "messageExpression": f"string({denied}[0]) + {reason}"}


def _variables(cluster: Cluster) -> list[Mapping[str, str]]:
    """The hostname policies' CEL variables: `tenant`, its assigned hostnames (`given`), and `others`.

    `others` are the hostnames in the requested object that are not assigned to the tenant.
    """
    given = {
        name: [
            *tenant.hostnames,
            *(pattern for ns in tenant.namespaces for pattern in _service_names(cluster, f"*.{ns}")),
        ]
        for name, tenant in cluster.settings.tenants.items()
    }
    others = f"{_NAMES.format('object')}.filter(name, !variables.given.exists(own, {_COVERS.format('own', 'name')}))"
    expressions = {
        "tenant": f"namespaceObject.metadata.labels['{LABEL}']",
        "given": _of_tenant(given),
        "others": others,
    }
    return [{"name": name, "expression": expression} for name, expression in expressions.items()]


def _of_tenant(lists: Mapping[str, list[str]]) -> str:
    """CEL that selects the requesting tenant's list from `lists`; empty for a tenant removed from the inventory."""
    return f"dyn({json.dumps(lists)})[?variables.tenant].orValue([])"


def _service_names(cluster: Cluster, prefix: str) -> list[str]:
    return [f"{prefix}.svc", *(f"{prefix}.svc.{domain}" for domain in cluster.domains)]


def _private_classes(cluster: Cluster) -> dict[str, list[str]]:
    """For each tenant, the IngressClasses whose controllers serve only that tenant's namespaces."""
    served = {
        addon.name: set(getattr(addon.settings, "namespaces", ())) for addon in enabled_addons(cluster.settings.addons)
    }
    return {
        name: [key for key, namespaces in served.items() if namespaces and namespaces <= tenant.namespaces.keys()]
        for name, tenant in cluster.settings.tenants.items()
    }


def _namespaces(cluster: Cluster, manifests: Collection[Object]) -> dict[str, str | None]:
    """The namespaces that may hold Ingresses or Gateway API routes, each with its tenant's name or None."""
    settings = cluster.settings
    known = {"default", "kube-system", *(addon.addon.namespace for addon in enabled_addons(settings.addons))}
    known |= {chart.namespace for chart in settings.charts.values()}
    known |= {item["metadata"]["name"] for item in manifests if item["kind"] == "Namespace"}
    known |= {item["metadata"].get("namespace") for item in manifests if item["kind"] in ("Ingress", *_ROUTES)} - {None}
    owners = {namespace: name for name, tenant in settings.tenants.items() for namespace in tenant.namespaces}
    return {**dict.fromkeys(sorted(known)), **owners}
