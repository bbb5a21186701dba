"""The cluster objects of tenants, and what their pods can reach."""

from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import pytest

from kbootstrap.components.cluster.inventory_objects import KEEP_ANNOTATION
from kbootstrap.components.cluster.tenants import tenant_objects
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.sections.addons import PART_OF
from tests.support.golden import contexts

TENANTS = {
    "shop": {"namespaces": ["shop", "shop-test"], "quota": {"cpu": "8"}, "access": {"edit": ["a"], "view": ["b", "c"]}},
    "billing": {"namespaces": ["billing"]},
}


def objects(**more: object) -> dict[tuple[str, str, str], Object]:
    """By kind, namespace and name."""
    of = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"tenants": TENANTS, **more})
    return {
        (item["kind"], item["metadata"].get("namespace", ""), item["metadata"]["name"]): item
        for item in tenant_objects(of)
    }


def test_no_tenants_means_no_objects() -> None:
    assert tenant_objects(contexts.TOPOLOGIES["vip"]) == ()


def test_every_namespace_has_its_tenants_settings() -> None:
    made = objects()
    assert {(kind, name) for kind, namespace, name in made if namespace == "shop-test"} == {
        ("NetworkPolicy", "kbootstrap"),
        ("ResourceQuota", "kbootstrap"),
        ("ResourceQuota", "kbootstrap-affinity"),
        ("ResourceQuota", "kbootstrap-priority"),
        ("LimitRange", "kbootstrap"),
        ("RoleBinding", "kbootstrap-edit"),
        ("RoleBinding", "kbootstrap-view"),
    }
    assert {(kind, name) for kind, namespace, name in made if namespace == "billing"} == {
        ("NetworkPolicy", "kbootstrap"),
        ("ResourceQuota", "kbootstrap-affinity"),
        ("ResourceQuota", "kbootstrap-priority"),
        ("LimitRange", "kbootstrap"),
    }
    binding = made["RoleBinding", "shop", "kbootstrap-view"]
    assert binding["roleRef"]["name"] == "view"
    assert [subject["name"] for subject in binding["subjects"]] == ["b", "c"]


def test_the_namespace_and_its_isolation_outlive_the_tenant() -> None:
    kept = {
        kind for (kind, _, _), item in objects().items() if KEEP_ANNOTATION in item["metadata"].get("annotations", {})
    }
    assert kept == {"Namespace", "NetworkPolicy", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"}


def reaches(policy: Object, namespace: Mapping[str, str], pod: Mapping[str, str], address: str) -> bool:
    """Whether a policy lets pods connect to HOST:PORT; `namespace` and `pod` are labels, if a pod has the address."""
    host, _, port = address.partition(":")
    rules = [
        one
        for one in policy["spec"]["egress"]
        if int(port) in [p["port"] for p in one.get("ports", [{"port": int(port)}])]
    ]
    return any(_is_peer(peer, namespace, pod, IPv4Address(host)) for rule in rules for peer in rule["to"])


def _is_peer(peer: Mapping[str, Any], namespace: Mapping[str, str], pod: Mapping[str, str], at: IPv4Address) -> bool:
    if "ipBlock" in peer:
        block = peer["ipBlock"]
        return at in IPv4Network(block["cidr"]) and not any(at in IPv4Network(no) for no in block.get("except", ()))
    return (
        bool(namespace)
        and _selects(peer["namespaceSelector"], namespace)
        and _selects(peer.get("podSelector", {}), pod)
    )


def _selects(selector: Mapping[str, Any], labels: Mapping[str, str]) -> bool:
    def holds(key: str, operator: str, values: tuple[str, ...] = ()) -> bool:
        return key not in labels if operator == "DoesNotExist" else (labels.get(key) in values) is (operator == "In")

    expressions = selector.get("matchExpressions", ())
    return selector.get("matchLabels", {}).items() <= labels.items() and all(holds(**one) for one in expressions)


@pytest.mark.parametrize(
    ("namespace", "part_of", "address", "expected"),
    [
        ("shop", "", "10.244.1.7:80", True),
        ("shop-test", "", "10.244.1.8:80", True),
        ("billing", "", "10.244.1.9:80", False),
        ("billing", "", "10.99.0.9:80", False),
        ("kube-system", "", "10.244.1.10:1053", True),
        ("default", "logs", "10.244.1.10:80", True),
        ("logs", "logs", "10.244.1.11:9428", False),
        ("monitoring", "monitoring", "10.244.1.11:9093", False),
        ("kube-system", "traefik", "10.244.1.12:8000", True),
        ("kube-system", "traefik", "10.244.1.12:9100", False),
        (None, "", "198.18.0.11:6443", True),
        (None, "", "192.0.2.1:443", True),
    ],
)
def test_pods_reach_all_but_other_tenants_and_add_ons(
    namespace: str | None, part_of: str, address: str, *, expected: bool
) -> None:
    made = objects(network={"former_pods": ["10.99.0.0/16"]}, addons={"logs": {}, "monitoring": {}, "traefik": {}})
    tenants = {name: item["metadata"]["labels"] for (kind, _, name), item in made.items() if kind == "Namespace"}
    labels = {"kubernetes.io/metadata.name": namespace, **tenants.get(namespace, {})} if namespace else {}
    policy = made["NetworkPolicy", "shop", "kbootstrap"]
    assert reaches(policy, labels, {PART_OF: part_of} if part_of else {}, address) is expected


@pytest.mark.parametrize(
    ("labels", "address", "expected"),
    [
        ({"kbootstrap.io/tenant": "shop"}, "10.244.7.2", False),
        ({}, "10.244.7.3", False),
        ({"kubernetes.io/metadata.name": "grafana"}, "10.244.7.4", True),
        ({}, "10.244.255.0", True),
        ({}, "198.18.0.11", True),
    ],
    ids=["a tenant's pod", "a pod that is not known yet", "another pod", "a node through flannel", "a node"],
)
def test_addons_have_ingress_policies_against_tenants(labels: dict[str, str], address: str, *, expected: bool) -> None:
    [rule] = objects(addons={"logs": {}})["NetworkPolicy", "logs", "kbootstrap-tenants"]["spec"]["ingress"]
    assert any(_is_peer(peer, labels, {}, IPv4Address(address)) for peer in rule["from"]) is expected


@pytest.mark.parametrize(("address", "expected"), [("10.244.7.4", False), ("10.244.7.0", True), ("198.18.0.11", True)])
def test_only_nodes_reach_the_views(address: str, *, expected: bool) -> None:
    made = objects(addons={"logs": {}, "tenant-views": {}})
    [rule] = made["NetworkPolicy", "tenant-views", "kbootstrap-tenants"]["spec"]["ingress"]
    labels = {"kubernetes.io/metadata.name": "grafana"} if not expected else {}
    assert any(_is_peer(peer, labels, {}, IPv4Address(address)) for peer in rule["from"]) is expected
