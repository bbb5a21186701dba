"""The objects of the add-on headlamp, and the tokens of `open console`, with a real apiserver."""

import base64
import json
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.cluster import addon_files
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.errors import CheckFailed
from kbootstrap.operations.pages.login import TOKEN_MINUTES, create_token
from kbootstrap.verify.suites.cluster import test_headlamp as suite
from kbootstrap.verify.support.kube import Object
from kbootstrap.waiting import poll_until_empty
from tests.support.contracts.loopback_cluster import Loopback, loopback_cluster
from tests.support.settings.addons import ADDONS, objects

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loopback]:
    with loopback_cluster(tmp_path_factory.mktemp("headlamp")) as api:
        api.up([InventoryObjects({"headlamp": objects("headlamp")})])
        unaggregated = lambda: [] if "pods" in api.kubectl("get clusterrole view -o json") else ["view"]  # noqa: E731
        assert poll_until_empty(unaggregated, 60, 0.5) == []
        yield api


def permissions(api: Loopback, account: str) -> set[tuple[str, str]]:
    """Each verb and resource that an account has."""
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectRulesReview",
        "spec": {"namespace": "default"},
    }
    command = f"create --as=system:serviceaccount:headlamp:{account} --validate=false -o json -f -"
    rules = json.loads(api.kubectl(command, review))["status"]["resourceRules"]
    return {(verb, resource) for rule in rules for verb in rule["verbs"] for resource in rule["resources"]}


def test_a_second_plan_is_empty(api: Loopback) -> None:
    [task] = api.plan([InventoryObjects({"headlamp": objects("headlamp")})]).tasks
    assert task.changes == ()


def test_permissions_are_minimal(api: Loopback) -> None:
    anybody = permissions(api, "unknown")
    assert permissions(api, "headlamp") == anybody
    viewer = permissions(api, "console-viewer") - anybody
    assert {verb for verb, _ in viewer} == {"get", "list", "watch"}
    resources = {resource for _, resource in viewer}
    assert {"pods", "pods/log", "nodes", "events"} <= resources
    assert not {"*", "secrets", "pods/exec", "nodes/proxy", "pods/proxy", "services/proxy"} & resources


def test_verify_notices_the_charts_default_binding(api: Loopback) -> None:
    def create(path: str, body: Object) -> Object:
        return json.loads(api.kubectl(f"create --raw {path} -f -", body))

    kube = SimpleNamespace(create=create)
    suite.test_permissions(kube)
    api.kubectl("create clusterrolebinding chart --clusterrole=cluster-admin --serviceaccount=headlamp:headlamp")
    try:
        with pytest.raises(AssertionError):
            suite.test_permissions(kube)
    finally:
        api.kubectl("delete clusterrolebinding chart")


def test_the_namespace_admits_restricted_pods_only(api: Loopback) -> None:
    def pod(context: Object) -> Object:
        containers = [{"name": "headlamp", "image": "headlamp", "securityContext": context}]
        spec = {"serviceAccountName": "console-viewer", "containers": containers}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "headlamp"}, "spec": spec}

    values = addon_files.charts(ADDONS, load_catalogue().release(ADDONS.kubernetes))["headlamp"].values
    create = "--namespace=headlamp create --dry-run=server -f -"
    api.kubectl(create, pod(values["securityContext"]))
    with pytest.raises(AssertionError, match="violates PodSecurity"):
        api.kubectl(create, pod({}))


def test_a_token_logs_in_and_expires(api: Loopback) -> None:
    token = create_token([api], "headlamp", "console-viewer")
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    user = api.kubectl("create --output=jsonpath={.status.user.username} -f -", review)
    assert user == "system:serviceaccount:headlamp:console-viewer"
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    assert claims["exp"] - claims["iat"] == TOKEN_MINUTES * 60
    with pytest.raises(CheckFailed, match="cannot create a token"):
        create_token([api], "headlamp", "unknown")
