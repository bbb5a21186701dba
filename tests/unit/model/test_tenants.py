"""Tenants: their inventory settings, and the resulting rules of each namespace."""

import pytest

from kbootstrap.model.values.fields import InvalidValue
from kbootstrap.model.values.quantities import parse_quantity
from tests.support.inventories import BASE, InventoryLoader

ENFORCED = f"{BASE}network: {{enforces_policies: true}}\n"


def with_tenants(*tenants: str) -> str:
    """Return an inventory with these tenants, on a network that enforces NetworkPolicies."""
    return "\n".join((f"{ENFORCED}tenants:", *(f"  {tenant}" for tenant in tenants), ""))


def test_namespace_rules_are_merged_with_the_tenants(loader: InventoryLoader) -> None:
    cluster = loader.load(
        f"""{ENFORCED}
tenants:
  shop:
    namespaces:
      shop:
      shop-test: {{quota: {{cpu: 2}}, access: {{edit: [trainees, team]}}, pod_security: restricted}}
    quota: {{cpu: 8, pods: 100}}
    defaults: {{requests: {{cpu: 50m}}, limits: {{memory: 1Gi}}}}
    access: {{edit: [team], view: [support]}}
"""
    )
    assert loader.notes == []
    shop, test = (cluster.settings.tenants["shop"].rules(name) for name in ("shop", "shop-test"))
    assert shop.quota == {"cpu": "8", "pods": "100"}
    assert test.quota == {"cpu": "2", "pods": "100"}
    assert shop.defaults.requests == test.defaults.requests == {"cpu": "50m", "memory": "128Mi"}
    assert shop.defaults.limits == {"memory": "1Gi"}
    assert dict(shop.access) == {"admin": (), "edit": ("team",), "view": ("support",)}
    assert dict(test.access) == {"admin": (), "edit": ("team", "trainees"), "view": ("support",)}
    assert (shop.pod_security, test.pod_security) == ("baseline", "restricted")


def test_namespaces_may_be_a_list_of_names(loader: InventoryLoader) -> None:
    tenant = loader.load(with_tenants("shop: {namespaces: [shop, shop-test]}")).settings.tenants["shop"]
    assert list(tenant.namespaces) == ["shop", "shop-test"]
    assert tenant.rules("shop").quota == {}


def test_all_errors_are_reported_together(loader: InventoryLoader) -> None:
    text = with_tenants(
        "shop:",
        "  namespaces: [shop, kube-system, default]",
        "  quota: {memory: 16GB, cpu: lots, pods: 1.5, mem: 1}",
        '  access: {edit: ["system:masters"], editor: [a]}',
        "billing:",
        "  namespaces: {shop: {quota: {cpu: -1}}, Billing_2: }",
        "  quota: {memory: 128m}",
        "  defaults: {limits: {memory: 64Mi, gpu: 1}}",
        "empty: {namespaces: []}",
        "none: {}",
    )
    found = {problem.message: problem.hint for problem in loader.problems(text)}
    assert found == {
        "tenants.shop.namespaces.kube-system: this namespace is reserved for the cluster": "choose another name",
        "tenants.shop.namespaces.default: this namespace is reserved for the cluster": "choose another name",
        "tenants.shop.quota.memory: '16GB': Kubernetes has no unit 'GB'": "write 16Gi",
        "tenants.shop.quota.cpu: 'lots' is not a quantity": "a number with an optional unit: 8, 500m, 128Mi or 16Gi",
        "tenants.shop.quota.pods: 1.5 is not an integer": None,
        "tenants.shop.quota.mem: a quota cannot count 'mem'": (
            "such as cpu, memory, pods, requests.storage or count/jobs.batch"
        ),
        "tenants.shop.access.edit.0: 'system:masters' is a group reserved by Kubernetes": "use a group of your own",
        "tenants.shop.access.editor: unknown key": "did you mean 'edit'?",
        "tenants.billing.namespaces.shop: this namespace already belongs to shop": "a namespace belongs to one tenant",
        "tenants.billing.namespaces.shop.quota.cpu: '-1' is not a quantity": (
            "a number with an optional unit: 8, 500m, 128Mi or 16Gi"
        ),
        "tenants.billing.namespaces.Billing_2: 'Billing_2' is not a DNS label: lower-case letters, digits and hyphens,"
        " at most 63 characters": "for example 'billing-2'",
        "tenants.billing.quota.memory: 128m is not an integer": "write 128Mi",
        "tenants.billing.defaults: containers would request 128Mi of memory, and be limited to 64Mi": (
            "requests: {memory: 64Mi}, or less"
        ),
        "tenants.billing.defaults.limits.gpu: 'gpu' is not cpu, memory or ephemeral-storage": "did you mean 'cpu'?",
        "tenants.empty.namespaces: there must be at least 1 item(s)": None,
        "tenants.none.namespaces: required key is missing": (
            "a list of names, or a mapping from names to per-namespace rules"
        ),
    }


def test_quota_on_limits_needs_default_limits(loader: InventoryLoader) -> None:
    shop = "shop: {namespaces: [a, b], quota: {limits.memory: 8Gi, cpu: 4, limits.ephemeral-storage: 1Ti}%s}"
    message = "tenants.shop.quota.limits.memory: the API will reject pods whose containers set no memory limit"
    assert message in loader.warning(with_tenants(shop % ""))
    loader.load(with_tenants(shop % ", defaults: {limits: {memory: 1Gi}}"))
    assert loader.notes == []


@pytest.mark.parametrize(
    ("network", "why"),
    [
        ("addons: {network-policies: false}", "`addons.network-policies` is false"),
        ("network: {cni: none}", "it is not known whether your pod network"),
    ],
)
def test_unenforced_isolation_gets_a_warning(loader: InventoryLoader, network: str, why: str) -> None:
    warning = loader.warning(f"{BASE}{network}\ntenants: {{shop: {{namespaces: [shop]}}}}\n")
    assert f"pods of one tenant can reach those of others: {why}" in warning


def test_tenant_namespace_cannot_also_be_in_a_manifest(loader: InventoryLoader) -> None:
    (loader.directory / "a.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
    text = with_tenants("shop: {namespaces: [shop]}")
    assert (
        "Namespace shop is already defined in tenants.shop"
        in loader.problem(f"{text}manifests: {{mine: a.yaml}}\n").message
    )
    (loader.directory / "a.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: other}}")
    loader.load(f"{BASE}manifests: {{tenants: a.yaml}}\n")
    taken = loader.problem(f"{text}manifests: {{tenants: a.yaml}}\n")
    assert taken.message == "manifests.tenants: this name is reserved for the objects of `tenants`"


@pytest.mark.parametrize(
    ("text", "value"), [("8", 8), ("0.5", 0.5), ("500m", 0.5), ("2k", 2000), ("1Ki", 1024), ("1.5Gi", 1.5 * 2**30)]
)
def test_quantities(text: str, value: float) -> None:
    assert parse_quantity(text) == value


@pytest.mark.parametrize("text", ["", "-1", "1 Gi", "Gi", "1e3", "16gi", "1,5", "8 # cpus"])
def test_invalid_quantities_are_rejected(text: str) -> None:
    with pytest.raises(InvalidValue):
        parse_quantity(text)


@pytest.mark.parametrize(
    ("shop", "more", "message"),
    [
        ("namespaces: [shop], hostnames: ['*.test']", "", "bank.test also matches a wildcard of shop"),
        ("namespaces: [shop], hostnames: ['https://shop.test']", "", "is not a domain name"),
        ("namespaces: [logs]", "addons: {logs: {}}", "this namespace is reserved for the cluster"),
        ("namespaces: [shop]", "addons: {tenant-views: {}}", "there are no metrics or logs to show"),
    ],
)
def test_settings_that_break_isolation_are_rejected(
    loader: InventoryLoader, shop: str, more: str, message: str
) -> None:
    tenants = f"tenants: {{shop: {{{shop}}}, bank: {{namespaces: [bank], hostnames: [bank.test]}}}}"
    assert message in loader.problem(f"{BASE}{tenants}\n{more}\n").message


def test_namespaces_that_traefik_confuses_get_a_warning(loader: InventoryLoader) -> None:
    loader.load(
        f"{BASE}addons: {{traefik: {{}}}}\ntenants: {{a: {{namespaces: [a, a-c]}}, b: {{namespaces: [a-b]}}}}\n"
    )
    assert ["namespaces.a-b" in str(note) for note in loader.notes if "Traefik cannot tell" in str(note)] == [True]
