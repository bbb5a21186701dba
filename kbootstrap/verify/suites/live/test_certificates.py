"""The issuers of add-ons issue a new Certificate, which is deleted with the namespace of the checks."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import issuers
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.stage import Stage, unready


def test_certificates(api: Kube, stage: Stage, cluster: Cluster) -> None:
    """Each ClusterIssuer issues a certificate on request."""
    certificates = f"/apis/cert-manager.io/v1/namespaces/{stage.namespace}/certificates"
    names = issuers(cluster.settings.addons)
    for name in names:
        api.create(certificates, manifests.certificate(name))
    waiting = unready(api, [f"{certificates}/{name}" for name in names], cluster.settings.timeouts.scale)
    assert waiting == {}, "kubectl -n cert-manager logs deployment/cert-manager"
