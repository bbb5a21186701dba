"""The add-on metrics-server, queried as `kubectl top` and autoscalers do."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.waiting import INTERVAL
from kbootstrap.waiting import poll_until_empty

METRICS = "/apis/metrics.k8s.io/v1beta1"
FIRST_SECONDS = 60.0
"""Timeout for a new node's first metrics, which need two scrapes 15 s apart; before the inventory's timeout scale."""


def test_nodes(api: Kube, cluster: Cluster) -> None:
    """The API has metrics for every node."""

    def without_metrics() -> set[str]:
        reporting = {node["metadata"]["name"] for node in api.items(f"{METRICS}/nodes") if node["usage"]["cpu"]}
        return {host.name for host in cluster.nodes} - reporting

    missing = poll_until_empty(without_metrics, FIRST_SECONDS * cluster.settings.timeouts.scale, INTERVAL)
    assert missing == set(), "nodes without metrics; kubectl -n kube-system logs deployment/metrics-server"
