"""The API from a client's point of view."""

from kbootstrap.facts.kubernetes.api import conditions
from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support.kube import Kube


def test_access(spec: SessionSpec) -> None:
    """An administrator can access the API."""
    assert not isinstance(spec.api, str), f"no access through any control-plane host: {spec.api}"


def test_services(api: Kube) -> None:
    """Every APIService is available, including aggregated ones; an unavailable one blocks namespace deletion."""
    unavailable = {}
    for service in api.items("/apis/apiregistration.k8s.io/v1/apiservices"):
        available = conditions(service).get("Available", {"status": "True"})
        if available["status"] != "True":
            unavailable[service["metadata"]["name"]] = available.get("message", "")
    assert unavailable == {}, "repair their backends, or `kubectl delete apiservice` if a backend no longer exists"


def test_version(api: Kube, cluster: Cluster) -> None:
    """The API version matches the inventory."""
    assert api.get("/version")["gitVersion"] == f"v{cluster.kubernetes}", "an apiserver has the wrong version"
