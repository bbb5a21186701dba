"""The add-on logs: every log storage pod has the logs of hosts and pods."""

import json
from collections.abc import Iterator, Mapping

from kbootstrap.components.monitoring.logs import ADDON, STORAGE_PORT
from kbootstrap.components.reporting import storage_pod_paths
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.stores import with_credential
from kbootstrap.waiting import poll_until_empty

FIRST_SECONDS = 60.0
"""Timeout for the first logs after a log shipper starts, before the inventory's timeout scale."""
PAUSE = 2.0
HOST_FIELD, POD_FIELD = "_HOSTNAME", "kubernetes.pod_node_name"
"""The fields that identify the source of an entry."""


def test_logs(api: Kube, cluster: Cluster, hosts: HostGroup) -> None:
    """There are entries from every host's journal, and from pods on every node."""
    names = {hostname: name for name, hostname in hosts.run(sh(t"hostname")).items()}
    seconds = FIRST_SECONDS * cluster.settings.timeouts.scale
    store = with_credential(api, ADDON)
    missing = poll_until_empty(lambda: sorted(_missing(store, cluster, names)), seconds, PAUSE)
    assert missing == [], "on the host: journalctl -u journal-upload; kubectl -n logs logs daemonset/agent"


def _missing(api: Kube, cluster: Cluster, names: Mapping[str, str]) -> Iterator[str]:
    for pod in storage_pod_paths(cluster, ADDON, STORAGE_PORT):
        yield from (
            f"{name}: journal" for hostname, name in names.items() if hostname not in _values(api, pod, HOST_FIELD)
        )
        of_pods = _values(api, pod, POD_FIELD)
        yield from (f"{node.name}: pods" for node in cluster.nodes if node.name not in of_pods)


def _values(api: Kube, pod: str, field: str) -> set[str]:
    """Return the distinct values of a log field in a storage pod's entries of the last day."""
    lines = api.text(f"{pod}/select/logsql/query?query=_time:1d%20%7C%20uniq%20by%20({field})").splitlines()
    return {json.loads(line).get(field, "") for line in lines}
