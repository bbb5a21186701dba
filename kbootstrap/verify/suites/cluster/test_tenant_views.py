"""The add-on tenant-views: each namespace's view responds with the data of that namespace only."""

import json
from urllib.parse import quote

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.verify.support.kube import Kube

VIEW = "/api/v1/namespaces/tenant-views/services/views:{}/proxy"
FIELD = "kubernetes.pod_namespace"


def test_views(api: Kube, cluster: Cluster) -> None:
    """A tenant namespace's view of metrics and logs returns no data from other namespaces."""
    namespaces = [namespace for tenant in cluster.settings.tenants.values() for namespace in tenant.namespaces]
    foreign = {one: others for one in namespaces if (others := _visible(api, cluster, one) - {one})}
    assert foreign == {}, "`kbootstrap up` restores the configuration of tenant-views"


def _visible(api: Kube, cluster: Cluster, namespace: str) -> set[str]:
    view, addons = VIEW.format(namespace), cluster.settings.addons
    found: set[str] = set()
    if settings_of(addons, "monitoring"):
        found.update(api.get(f"{view}/api/v1/label/namespace/values")["data"])
    if settings_of(addons, "logs"):
        lines = api.text(f"{view}/select/logsql/query?query={quote(f'_time:1h | uniq by ({FIELD})')}").splitlines()
        found.update(json.loads(line).get(FIELD, "the hosts") for line in lines)
    return found
