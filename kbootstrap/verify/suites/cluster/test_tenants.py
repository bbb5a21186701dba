"""Tenants are isolated in the API: dry runs with the permissions of a member are refused."""

from collections.abc import Iterator
from http import HTTPStatus

import pytest

from kbootstrap.kube.client import ApiError
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.tenants import LABEL
from kbootstrap.verify.runner.session import SPEC
from kbootstrap.verify.support import intrusions
from kbootstrap.verify.support.kube import Kube

REFUSED = (HTTPStatus.FORBIDDEN, HTTPStatus.UNPROCESSABLE_ENTITY)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test once per tenant."""
    if "tenant" in metafunc.fixturenames:
        metafunc.parametrize("tenant", list(metafunc.config.stash[SPEC].cluster.settings.tenants))


@pytest.fixture(scope="module")
def in_use(api: Kube) -> dict[str, set[str]]:
    """The hostnames of Ingresses, by tenant."""
    namespaces = api.items("/api/v1/namespaces", labelSelector=LABEL)
    owners = {one["metadata"]["name"]: one["metadata"]["labels"][LABEL] for one in namespaces}
    found: dict[str, set[str]] = {}
    for ingress in api.items("/apis/networking.k8s.io/v1/ingresses"):
        if owner := owners.get(ingress["metadata"]["namespace"]):
            found.setdefault(owner, set()).update(
                rule["host"] for rule in ingress["spec"].get("rules", ()) if "host" in rule
            )
    return found


def test_members(api: Kube, cluster: Cluster, tenant: str, in_use: dict[str, set[str]]) -> None:
    """A tenant's user can neither reach beyond the tenant's namespaces, nor take another tenant's traffic."""
    settings = cluster.settings.tenants[tenant]
    rules = {namespace: settings.rules(namespace) for namespace in settings.namespaces}
    groups = {namespace: group for namespace, one in rules.items() for group in (*one.access.edit, *one.access.admin)}
    if not groups:
        pytest.skip("no group may change anything there")
    attempts = [*intrusions.network_attacks(), *map(intrusions.hostname_takeover, _foreign(cluster, tenant, in_use))]
    is_tainted = not all(host.is_worker for host in cluster.control_planes)
    pods = list(intrusions.pod_escapes(has_tainted_control_plane=is_tainted))
    allowed = [
        f"{namespace}: {one.what}"
        for namespace, group in groups.items()
        for one in (*attempts, *(pods if rules[namespace].pod_security != "privileged" else ()))
        if _is_allowed(api.impersonating(group), one, namespace)
    ]
    assert allowed == [], (
        "`kbootstrap up` restores the admission policies; if it has nothing to do, restart the apiservers"
    )


def _foreign(cluster: Cluster, tenant: str, in_use: dict[str, set[str]]) -> Iterator[str]:
    """Yield up to two hostnames foreign to `tenant`: one assigned to another tenant, and one that another uses."""
    tenants = cluster.settings.tenants
    given = (name for other, one in tenants.items() if other != tenant for name in one.hostnames)
    used = (name for other, names in in_use.items() if other != tenant for name in sorted(names))
    for names in (given, used):
        yield from [name for name in names if not tenants[tenant].is_given(name)][:1]


def _is_allowed(member: Kube, attempt: intrusions.Intrusion, namespace: str) -> bool:
    try:
        member.create(attempt.path(namespace), attempt.body)
    except ApiError as error:
        if error.status in REFUSED:
            return False
        raise
    return True


def test_hostnames(cluster: Cluster, tenant: str, in_use: dict[str, set[str]]) -> None:
    """No Ingress of the tenant uses another tenant's hostname, as one that predates the policies might."""
    tenants = cluster.settings.tenants
    theirs = {
        name for other, one in tenants.items() if other != tenant for name in (*one.hostnames, *in_use.get(other, ()))
    }
    shared = sorted(name for name in in_use.get(tenant, set()) & theirs if not tenants[tenant].is_given(name))
    assert shared == [], f"delete these Ingresses, or add the names to tenants.{tenant}.hostnames"
