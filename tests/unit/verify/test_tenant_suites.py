"""The tenant suites detect gaps in isolation."""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace

import pytest

from kbootstrap.kube.client import ApiError
from kbootstrap.verify.reports.report import CLUSTER, LIVE
from kbootstrap.verify.support import sandbox, waiting
from kbootstrap.verify.support.kube import Object
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.verify.cluster import FakeCluster
from tests.support.verify.world import failed_tests, outcomes_of, use_kube

WITH_TENANTS = TOPOLOGIES["addons"]


@dataclass
class FakeApi(FakeCluster):
    admits: str = "nothing"
    """A member may create any object whose JSON contains this text."""
    shops_name: str = "shop.test"
    reaches: tuple[str, ...] = ("kubernetes.default",)
    visible: tuple[str, ...] = ()
    is_member: bool = False

    def impersonating(self, group: str) -> FakeApi:
        return replace(self, is_member=True)

    def create(self, path: str, body: Object) -> Object:
        if self.is_member and self.admits not in json.dumps(body):
            raise ApiError(f"POST {path}", 422, b"{}")
        return body if self.is_member else super().create(path, body)

    def get(self, path: str, **query: str) -> Object:
        if path.endswith("/values"):
            return {"data": self.visible}
        return {"spec": {}} if "/networkpolicies/" in path else super().get(path)

    def text(self, path: str) -> str:
        return ""

    def items(self, path: str, **query: str) -> list[Object]:
        names = {"shop": self.shops_name, "billing": "billing.test"}
        if query.get("labelSelector") == "kbootstrap.io/tenant":
            return [{"metadata": {"name": name, "labels": {"kbootstrap.io/tenant": name}}} for name in names]
        if path.endswith("/ingresses"):
            return [{"metadata": {"namespace": at}, "spec": {"rules": [{"host": host}]}} for at, host in names.items()]
        return super().items(path, **query)

    def run(self, namespace: str, pod: str, command: Sequence[str]) -> str:
        return f"exit code {int(not command[-1].startswith(self.reaches))}"


@pytest.mark.parametrize(
    ("fault", "failed"),
    [
        ({}, set()),
        ({"admits": "tolerations"}, {"test_members[shop]"}),
        ({"admits": "billing.test"}, {"test_members[shop]"}),
        ({"shops_name": "billing.test"}, {"test_hostnames[shop]", "test_hostnames[billing]"}),
        ({"visible": ("kube-system",)}, {"test_views"}),
    ],
)
def test_in_the_api(fault: dict, failed: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    use_kube(monkeypatch, FakeApi(**fault))
    suites = ["cluster/test_tenants.py", "cluster/test_tenant_views.py"]
    assert failed_tests(outcomes_of(CLUSTER, suites, {}, cluster=WITH_TENANTS)) == failed


@pytest.mark.parametrize(
    ("reaches", "fails"), [(("kubernetes",), False), (("kubernetes", "10.244."), True), ((), True)]
)
def test_on_the_network(reaches: tuple[str, ...], fails: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sandbox, "PODS_SECONDS", 0.0)
    monkeypatch.setattr(waiting, "POLICIES_SECONDS", 0.0)
    use_kube(monkeypatch, FakeApi(reaches=reaches))
    outcomes = outcomes_of(LIVE, ["live/test_tenant_network.py"], {}, cluster=WITH_TENANTS)
    assert failed_tests(outcomes) == ({"test_pods"} if fails else set())
