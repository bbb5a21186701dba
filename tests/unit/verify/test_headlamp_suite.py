"""The suite of the add-on headlamp passes on a healthy cluster, and each of its tests fails on its fault."""

from dataclasses import dataclass

import pytest

from kbootstrap.verify.reports.report import CLUSTER
from kbootstrap.verify.support.kube import Object
from tests.support.verify.world import failed_tests, outcomes_of, use_kube, with_addons


@dataclass
class Api:
    """Serves `page`, and authorizes like the real bindings, except for the `flipped` account, verb and resource."""

    page: str = "<title>Headlamp</title>"
    flipped: tuple[str, ...] = ()

    def text(self, path: str) -> str:
        assert path == "/api/v1/namespaces/headlamp/services/headlamp:4466/proxy/"
        return self.page

    def create(self, _path: str, review: Object) -> Object:
        account = review["spec"]["user"].rpartition(":")[2]
        verb, resource = (review["spec"]["resourceAttributes"][key] for key in ("verb", "resource"))
        reads = verb == "list" and resource != "secrets"
        allowed = account == "console-admin" or (account == "console-viewer" and reads)
        return {"status": {"allowed": allowed != ((account, verb, resource) == self.flipped)}}


@pytest.mark.parametrize(
    ("api", "failed"),
    [
        (Api(), set()),
        (Api(page="404 page not found"), {"test_console"}),
        (Api(flipped=("headlamp", "list", "pods")), {"test_permissions"}),
        (Api(flipped=("console-viewer", "get", "secrets")), {"test_permissions"}),
        (Api(flipped=("console-viewer", "list", "nodes")), {"test_permissions"}),
        (Api(flipped=("console-admin", "create", "pods")), {"test_permissions"}),
    ],
)
def test_headlamp(api: Api, failed: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    use_kube(monkeypatch, api)
    outcomes = outcomes_of(CLUSTER, ["cluster/test_headlamp.py"], {}, cluster=with_addons())
    assert (len(outcomes), failed_tests(outcomes)) == (2, failed)
