"""The add-on monitoring: every metrics storage pod has the metrics of all hosts and evaluates alerts on them."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from kbootstrap.components.monitoring.metrics import ADDON, STORAGE_PORT
from kbootstrap.components.reporting import service_proxy_path, storage_pod_paths
from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.stores import with_credential
from kbootstrap.waiting import poll_until_empty

FIRST_SECONDS = 90.0
"""Timeout for the first complete metrics after a host's agent starts, before the inventory's timeout scale."""
PAUSE = 2.0
OWN_ALERTS = service_proxy_path(ADDON, "own-alerts", 8880)


@pytest.fixture
def store(api: Kube) -> Kube:
    """The API client, with the add-on's credential."""
    return with_credential(api, ADDON)


@pytest.fixture
def pods(cluster: Cluster) -> Sequence[str]:
    """The API paths of the pods that store metrics."""
    return storage_pod_paths(cluster, ADDON, STORAGE_PORT)


def test_metrics(store: Kube, cluster: Cluster, pods: Sequence[str]) -> None:
    """There are recent metrics from every host and from each of its daemons."""
    seconds = FIRST_SECONDS * cluster.settings.timeouts.scale
    missing = poll_until_empty(lambda: sorted(_missing(store, cluster, pods)), seconds, PAUSE)
    assert missing == [], "on the host: journalctl -u vmagent"


def _missing(store: Kube, cluster: Cluster, pods: Sequence[str]) -> Iterator[str]:
    for pod in pods:
        series = store.get(f"{pod}/api/v1/query", query='up{job!="pods"}')["data"]["result"]
        up = {(one["metric"].get("instance"), one["metric"]["job"]): one["value"][1] for one in series}
        yield from (f"{host.name}: all metrics" for host in cluster.hosts if (host.name, "node") not in up)
        yield from (f"{instance}: {spec}" for (instance, spec), value in up.items() if value != "1")


def test_alerts(store: Kube, pods: Sequence[str]) -> None:
    """All built-in rules are evaluated."""
    for pod in pods:
        groups = store.get(f"{pod}/vmalert/api/v1/rules")["data"]["groups"]
        assert groups, "kubectl -n monitoring logs statefulset/monitoring vmalert"
        assert _errors(groups) == {}


def test_own_alerts(store: Kube) -> None:
    """The rules of the ConfigMap own-alerts are loaded and evaluated."""
    hint = "kubectl -n monitoring logs statefulset/own-alerts"
    is_loaded = "vmalert_config_last_reload_successful 0" not in store.text(f"{OWN_ALERTS}/metrics")
    assert is_loaded, hint
    assert _errors(store.get(f"{OWN_ALERTS}/api/v1/rules")["data"]["groups"]) == {}, hint


def _errors(groups: Sequence[dict[str, Any]]) -> dict[str, str]:
    return {rule["name"]: rule["lastError"] for group in groups for rule in group["rules"] if rule["lastError"]}


def test_dashboards(store: Kube, pods: Sequence[str]) -> None:
    """The dashboards load: one bad file in the ConfigMap own-dashboards hides them all."""
    assert store.get(f"{pods[0]}/vmui/custom-dashboards")["dashboardsSettings"]
