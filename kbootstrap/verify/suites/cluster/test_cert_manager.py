"""The add-on cert-manager: the ClusterIssuers that Ingresses may use."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.isolation import skip_if_isolated
from kbootstrap.verify.support.kube import Kube, unready_reason

ISSUERS = "/apis/cert-manager.io/v1/clusterissuers"


def test_issuers(api: Kube, cluster: Cluster, hosts: HostGroup) -> None:
    """The ClusterIssuers are ready: the private CA has its key, and the ACME account is registered."""
    wanted = ("applications", *(["acme"] if getattr(cluster.settings.addons, "cert-manager").email else []))
    found = {item["metadata"]["name"]: unready_reason(item) for item in api.items(ISSUERS)}
    wrong = {name: reason for name in wanted if (reason := found.get(name, "it does not exist"))}
    skip_if_isolated(hosts, wrong if wrong.keys() == {"acme"} else None)
    assert wrong == {}, "kubectl describe clusterissuer"
