"""What a member of a tenant can create, with a real apiserver."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.tenants import tenant_objects
from kbootstrap.health.status import new_service
from kbootstrap.shell import Script
from kbootstrap.verify.support import intrusions
from tests.support.contracts.loopback_cluster import Loopback, loopback_cluster, made
from tests.support.contracts.objects import NFS, RBAC, ingress, node_port, pod
from tests.support.e2e.waiting import wait_until
from tests.support.golden import contexts

TENANTS = {
    "shop": {"namespaces": {"shop": None, "test": None, "agents": {"pod_security": "privileged"}}},
    "bank": {"namespaces": ["bank"], "hostnames": ["bank.example.com", "*.bank.example.com", "shared.example.com"]},
    "blog": {"namespaces": ["blog"], "hostnames": ["shared.example.com"]},
    "wiki": {"namespaces": ["wiki"]},
}
TRAEFIK = {"gateway_api": True, "instances": {"own": {"http_port": 30108, "https_port": 30143, "namespaces": ["shop"]}}}
KINDS = {
    "HTTPRoute": "gateway.networking.k8s.io",
    "Certificate": "cert-manager.io",
    "CertificateRequest": "cert-manager.io",
}
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


def crd(kind: str, group: str) -> dict[str, Any]:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": group, "scope": "Namespaced", "names": {"plural": f"{kind.lower()}s", "kind": kind}}
    item = made("CustomResourceDefinition", f"{kind.lower()}s.{group}", "apiextensions.k8s.io/v1")
    item["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved, for a test"}
    return {**item, "spec": {**spec, "versions": versions}}


def route(name: str, *hostnames: str) -> dict[str, Any]:
    return made("HTTPRoute", name, "gateway.networking.k8s.io/v1", spec={"hostnames": hostnames, "rules": [{}]})


def certificate(namespace: str, issuer: str = "ClusterIssuer", kind: str = "Certificate", **names: object) -> dict:
    return made(kind, f"{namespace}/a", "cert-manager.io/v1", spec={"issuerRef": {"kind": issuer}, **names})


def objects() -> tuple:
    tenants = {name: {**one, "access": {"admin": ["members"]}} for name, one in TENANTS.items()}
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"tenants": tenants, "addons": {"traefik": TRAEFIK}})
    return tenant_objects(cluster)


def attempt(api: Loopback, item: dict[str, Any], verb: str = "create --dry-run=server") -> str:
    """Why a member's request is refused; empty if it is not."""
    command = kubectl(Script(f"--as=ada --as-group=members {verb} --filename=-"))
    result = api.run_script(f"{command} <<'END'\n{json.dumps(item)}\nEND\n")
    return "" if result.ok else result.errors


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loopback]:
    """A cluster in which `wiki` and the administrators use some hostnames already."""
    custom = made("ClusterRole", "custom", RBAC)
    custom["metadata"]["labels"] = {"rbac.authorization.k8s.io/aggregate-to-edit": "true"}
    custom["rules"] = [
        {"apiGroups": [group], "resources": [f"{kind.lower()}s"], "verbs": ["*"]} for kind, group in KINDS.items()
    ]
    routes = (
        ingress("wiki/a", "wiki.example.com"),
        ingress("default/a", "admin.example.com"),
        route("wiki/a", "*.api.test"),
    )
    old = (ingress("shop/old", "old.bank.example.com"), ingress("test/a", "test.example.com"))
    with loopback_cluster(tmp_path_factory.mktemp("tenants")) as found:
        found.up(
            [InventoryObjects({"kinds": (*map(crd, KINDS, KINDS.values(), strict=True), custom), "tenants": objects()})]
        )
        found.kubectl("create --filename=-", *routes, *old)
        wait_until(lambda: "in use" in attempt(found, route("shop/a", "a.api.test")), seconds=90, what="policies hold")
        yield found


IN_USE, GIVEN, NOT_ITS_OWN = (
    "is in use outside of this tenant",
    "belongs to another tenant",
    "is not among the hostnames",
)
NEEDS_HOSTNAME, ON_CONTROL_PLANE = "need a hostname", "may not run on the control plane"
BACKEND = {"service": {"name": "a", "port": {"number": 80}}}

REFUSED = {
    "a name that another used first": (ingress("shop/a", "wiki.example.com"), f"wiki.example.com {IN_USE}"),
    "a name of the administrators": (ingress("shop/a", "admin.example.com"), IN_USE),
    "a wildcard above a used name": (ingress("shop/a", "*.api.test"), IN_USE),
    "a name below a route's wildcard": (ingress("shop/a", "v1.api.test"), IN_USE),
    "a route for an Ingress's name": (route("shop/a", "shop.test", "wiki.example.com"), IN_USE),
    "a given name": (ingress("shop/a", "bank.example.com"), f"bank.example.com {GIVEN}"),
    "a name below a given wildcard": (ingress("shop/a", "a.b.bank.example.com"), GIVEN),
    "a wildcard above a given name": (ingress("shop/a", "*.example.com"), "example.com"),
    "another name than those given": (ingress("bank/a", "free.example.com"), NOT_ITS_OWN),
    "a rule without a host": (ingress("shop/a", ""), NEEDS_HOSTNAME),
    "a default backend": (ingress("shop/a", None, defaultBackend=BACKEND), NEEDS_HOSTNAME),
    "all names of another's class": (ingress("wiki/b", "", ingressClassName="traefik-own"), NEEDS_HOSTNAME),
    "a route without hostnames": (route("shop/a"), NEEDS_HOSTNAME),
    "a certificate for a given name": (certificate("shop", dnsNames=["BANK.example.com"]), GIVEN),
    "a certificate by common name": (certificate("shop", commonName="wiki.example.com"), IN_USE),
    "a certificate for another's Service": (certificate("shop", dnsNames=["db.bank.svc.cluster.local"]), GIVEN),
    "an opaque certificate request": (certificate("shop", kind="CertificateRequest"), "create a Certificate"),
    "a toleration of everything": (pod(tolerations=[{"operator": "Exists"}]), ON_CONTROL_PLANE),
    "a toleration of the control plane": (pod(tolerations=[{"key": CONTROL_PLANE}]), ON_CONTROL_PLANE),
    "a control-plane node by name": (pod(nodeName="cp2"), ON_CONTROL_PLANE),
    "an NFS volume": (pod(volumes=NFS), "may only have volumes"),
    "Traefik's NodePort": (node_port(30008), "NodePorts"),
    "an instance's NodePort": (node_port(30143), "NodePorts"),
    "endpoints for any address": (made("Endpoints", "shop/a"), "cannot create resource"),
}
ALLOWED = {
    "a free name": ingress("shop/a", "shop.example.com"),
    "a name of its other namespace": ingress("shop/a", "test.example.com"),
    "its own name again": ingress("wiki/b", "wiki.example.com"),
    "a name that only ends like a given one": ingress("shop/a", "mybank.example.com"),
    "a given name that another has taken": ingress("bank/a", "old.bank.example.com"),
    "a name that is given to two": ingress("blog/a", "shared.example.com"),
    "all names of its own class": ingress("shop/a", "", ingressClassName="traefik-own"),
    "a certificate for its Service": certificate("bank", dnsNames=["db", "db.bank.svc", "db.bank.svc.cluster.local"]),
    "a certificate from its own Issuer": certificate("shop", "Issuer", dnsNames=["bank.example.com"]),
    "a toleration of another taint": pod(tolerations=[{"key": "gpu"}, {"operator": "Exists", "effect": "NoExecute"}]),
    "a worker by name, and usual volumes": pod(nodeName="w1", volumes=[{"name": "a", "emptyDir": {}}]),
    "anything in a privileged namespace": pod("agents", volumes=NFS, tolerations=[{"operator": "Exists"}]),
    "another NodePort": node_port(30080),
}


@pytest.mark.parametrize("case", REFUSED)
def test_refused(api: Loopback, case: str) -> None:
    item, reason = REFUSED[case]
    assert reason in attempt(api, item)


@pytest.mark.parametrize("case", ALLOWED)
def test_allowed(api: Loopback, case: str) -> None:
    assert attempt(api, ALLOWED[case]) == ""


def test_the_intrusions_of_verify_are_refused_only_by_the_policies(api: Loopback) -> None:
    for one in (*intrusions.pod_escapes(has_tainted_control_plane=True), *intrusions.network_attacks()):
        assert attempt(api, one.body, "create --dry-run=server --namespace=shop"), one.what
        api.kubectl("create --dry-run=server --filename=-", one.body)


def test_an_older_ingress_can_be_labelled_and_deleted_but_not_extended(api: Loopback) -> None:
    old = ingress("shop/old", "old.bank.example.com")
    assert GIVEN in attempt(api, ingress("shop/old", "old.bank.example.com", ingressClassName="a"), "replace")
    assert attempt(api, {**old, "metadata": {**old["metadata"], "labels": {"a": "b"}}}, "replace") == ""
    assert attempt(api, old, "delete --dry-run=server") == ""


def test_a_pending_pod_cannot_get_a_toleration_later(api: Loopback) -> None:
    assert attempt(api, pod("wiki"), "create") == ""
    patch = json.dumps([{"op": "add", "path": "/spec/tolerations/-", "value": {"operator": "Exists"}}])
    assert ON_CONTROL_PLANE in attempt(api, pod("wiki"), f"patch --type=json --patch='{patch}'")


def test_first_use_holds_after_all_tenants_have_left_and_returned(api: Loopback) -> None:
    kinds = tuple(map(crd, KINDS, KINDS.values(), strict=True))
    api.up([InventoryObjects({"kinds": kinds})])
    time.sleep(2)  # the apiserver reloads its policies once a second
    api.up([InventoryObjects({"kinds": kinds, "tenants": objects()})])
    api.kubectl("create --filename=-", ingress("wiki/new", "new.example.com"))
    wait_until(lambda: IN_USE in attempt(api, ingress("shop/a", "new.example.com")), seconds=30, what="it is refused")


def test_the_objects_of_the_dns_check_are_admitted(api: Loopback) -> None:
    """The check passes if they are rejected, so nothing else would notice."""
    for name in ("try-1", "try-2"):
        objects = new_service._objects("dns-check", name, "198.18.0.11")
        assert not api.run_script(f"{kubectl(Script('apply --server-side -f -'))} <<'END'\n{objects}\nEND").errors
    assert "dns-check" in api.kubectl(f"delete namespaces --selector={new_service.LABEL} --wait=false")
