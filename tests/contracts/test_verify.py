"""The API client of `verify` with a real apiserver."""

from datetime import UTC, datetime
from http import HTTPStatus

import pytest

from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.kube.client import ApiError
from kbootstrap.kube.tls import Credentials
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.verify.suites.cluster import test_api as suite
from kbootstrap.verify.support import intrusions, manifests
from kbootstrap.verify.support.api import USER, ApiAccess
from kbootstrap.verify.support.kube import Kube, create_client
from kbootstrap.verify.support.sandbox import NAMESPACES, temporary_namespace
from kbootstrap.waiting import poll_until_empty
from tests.support.contracts.loopback_cluster import SCALE, Loopback

DEFAULT = f"{NAMESPACES}/default"


@pytest.fixture(scope="module")
def kube(loopback: Loopback) -> Kube:
    ca = loopback.control_plane.maker.pki.kubernetes
    certificate, key = issue_certificate(ca, USER, datetime.now(UTC), 1)
    credentials = Credentials("127.0.0.1", ca.certificate.decode(), certificate.decode(), key.decode())
    return create_client(ApiAccess(loopback.control_plane.api.access.port, credentials), SCALE)


def test_the_live_objects_are_created_and_deleted(kube: Kube) -> None:
    suite.test_services(kube)
    kube.create(NODES, {"metadata": {"name": "other"}})
    assert ["other", "Unknown"] in [row[:2] for row in kube.rows(NODES)]
    with temporary_namespace(kube, "agnhost:1", (), SCALE) as stage:
        assert "other" in stage.avoided
        [namespace] = kube.items(NAMESPACES, labelSelector=f"{manifests.LABEL}=true")
        assert namespace["metadata"]["name"] == stage.namespace
        assert stage.host_port and stage.node_port != stage.egress_port
    assert kube.items(NAMESPACES, labelSelector=manifests.LABEL) == []
    kube.delete(f"{NODES}/other")


def test_a_dry_run_stores_nothing_and_impersonation_limits_it(kube: Kube) -> None:
    attempt = intrusions.hostname_takeover("shop.example")
    assert kube.create(attempt.path("default"), attempt.body)["kind"] == "Ingress"
    assert kube.items("/apis/networking.k8s.io/v1/ingresses") == []
    with pytest.raises(ApiError, match='"kbootstrap-verify-member" cannot create') as refused:
        kube.impersonating("shop").create(attempt.path("default"), attempt.body)
    assert refused.value.status == HTTPStatus.FORBIDDEN


def test_exec_and_logs_show_the_apiservers_error(kube: Kube) -> None:
    assert not poll_until_empty(lambda: [] if kube.items(f"{DEFAULT}/serviceaccounts") else ["default"], 60, 0.2)
    spec = {"containers": [{"name": "web", "image": "web"}]}
    kube.create(f"{DEFAULT}/pods", {"metadata": {"name": "web"}, "spec": spec})
    with pytest.raises(ApiError, match="400: pod web does not have a host assigned"):
        kube.run("default", "web", ["true"])
    with pytest.raises(ApiError, match='404: pods "other" not found'):
        kube.text(f"{DEFAULT}/pods/other/log")
