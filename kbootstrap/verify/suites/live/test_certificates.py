"""The add-ons' ClusterIssuers each issue a test Certificate, which is deleted with the temporary namespace."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import issuers
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.kube import Kube, unready_reason
from kbootstrap.verify.support.sandbox import PODS_SECONDS, Sandbox
from kbootstrap.verify.support.waiting import INTERVAL
from kbootstrap.waiting import poll_until_empty


def test_certificates(api: Kube, stage: Sandbox, cluster: Cluster) -> None:
    """Each ClusterIssuer issues a certificate on request."""
    certificates = f"/apis/cert-manager.io/v1/namespaces/{stage.namespace}/certificates"
    names = issuers(cluster.settings.addons)
    for name in names:
        stage.create(manifests.certificate(name))

    def unready() -> dict[str, str]:
        return {name: reason for name in names if (reason := unready_reason(api.get(f"{certificates}/{name}")))}

    waiting = poll_until_empty(unready, PODS_SECONDS * cluster.settings.timeouts.scale, INTERVAL)
    assert waiting == {}, "kubectl -n cert-manager logs deployment/cert-manager"
