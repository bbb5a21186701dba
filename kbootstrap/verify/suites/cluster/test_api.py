"""The API from a client's point of view."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support.api import ApiAccess
from kbootstrap.verify.support.kube import Kube


def test_access(access: ApiAccess | str) -> None:
    """An administrator can access the API."""
    assert not isinstance(access, str), f"no access through any control-plane host: {access}"


def test_services(api: Kube) -> None:
    """Every APIService is available, including aggregated ones; an unavailable one blocks namespace deletion."""
    unavailable = {}
    for service in api.items("/apis/apiregistration.k8s.io/v1/apiservices"):
        for condition in service.get("status", {}).get("conditions", ()):
            if condition["type"] == "Available" and condition["status"] != "True":
                unavailable[service["metadata"]["name"]] = condition.get("message", "")
    assert unavailable == {}, "repair their backends, or `kubectl delete apiservice` if a backend no longer exists"


def test_version(api: Kube, cluster: Cluster) -> None:
    """The API version matches the inventory."""
    assert api.get("/version")["gitVersion"] == f"v{cluster.kubernetes}", "an apiserver has the wrong version"
