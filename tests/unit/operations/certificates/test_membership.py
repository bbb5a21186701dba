"""The RBAC permissions of a tenant's member."""

from dataclasses import replace

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.model.sections.settings import Settings
from kbootstrap.operations.certificates.membership import Membership, membership
from tests.support.preflight_facts import cluster

TENANTS = {
    "shop": {
        "namespaces": {"shop": None, "shop-test": {"access": {"edit": ["trainees"]}}},
        "access": {"admin": ["leads"], "edit": ["developers", "testers"], "view": ["support"]},
    },
    "billing": {"namespaces": ["billing"], "access": {"view": ["support"]}},
    "bare": {"namespaces": ["bare"]},
    "ops": {"namespaces": ["ops"], "access": {"admin": ["operators"], "view": ["support"]}},
}
CLUSTER = replace(cluster(), settings=Settings.model_validate({"tenants": TENANTS}))


@pytest.mark.parametrize(
    ("groups", "expected"),
    [
        ((), Membership(("developers",), ("shop", "shop-test"))),
        (("support",), Membership(("support",), ("shop", "shop-test"))),
        (("trainees",), Membership(("trainees",), ("shop-test",))),
        (("trainees", "support"), Membership(("trainees", "support"), ("shop", "shop-test"))),
    ],
)
def test_member_gets_the_namespaces_where_the_group_has_permissions(
    groups: tuple[str, ...], expected: Membership
) -> None:
    assert membership(CLUSTER, "shop", groups) == expected


@pytest.mark.parametrize(
    ("tenant", "groups", "message", "hint"),
    [
        ("shpo", (), "the inventory has no tenant shpo", "did you mean 'shop'?"),
        ("x", (), "the inventory has no tenant x", "tenants: shop, billing, bare, ops"),
        ("billing", (), "tenant billing: no group has edit access", "--group with one of: support"),
        ("billing", ("leads",), "tenant billing: leads has no permissions there", "--group with one of: support"),
        ("bare", (), "tenant bare: no group has edit access", "tenants.bare.access: {edit: [GROUP]}"),
    ],
)
def test_groups_without_permissions_in_the_tenant_are_rejected(
    tenant: str, groups: tuple[str, ...], message: str, hint: str
) -> None:
    with pytest.raises(InvalidInput) as caught:
        membership(CLUSTER, tenant, groups)
    assert (caught.value.message, caught.value.hint) == (message, hint)


def test_an_admin_group_is_the_default_where_there_is_no_edit_group() -> None:
    assert membership(CLUSTER, "ops") == Membership(("operators",), ("ops",))
