"""What drills can lose although the cluster behaves as designed. Each function returns it in words, or None."""

from collections.abc import Iterable

from kbootstrap.model.cluster import Cluster, Host

EVICTED = "emptyDir data and pods without a controller"
"""What is lost when a node's pods are evicted."""

TOLERATION_SECONDS = 300
"""How long pods tolerate a node that is unreachable or not ready (the apiserver's default)."""

NOT_READY_SECONDS = 120
"""An upper bound on how long a partition or a hang keeps a node from being ready, before `timeouts.scale`."""


def nothing(_cluster: Cluster) -> None:
    """Declare that a drill only interrupts requests."""


def power_cut(hosts: Iterable[Host]) -> str:
    """Return what is lost if any of these hosts loses power."""
    unsynced = "writes that are not yet on disk"
    return f"{unsynced}, {EVICTED}" if any(host.is_node for host in hosts) else unsynced


def node_not_ready(cluster: Cluster, hosts: Iterable[Host]) -> str | None:
    """Return what is lost if any of these hosts stops reporting to the API: nothing, unless its pods are evicted."""
    tolerated = min(toleration_seconds(cluster, taint) for taint in ("unreachable", "not-ready"))
    if tolerated >= NOT_READY_SECONDS * cluster.settings.timeouts.scale or not any(host.is_node for host in hosts):
        return None
    return f"{EVICTED}, because pods are evicted after {tolerated:g} s"


def toleration_seconds(cluster: Cluster, taint: str) -> float:
    """Return how long pods tolerate a node with the taint `unreachable` or `not-ready`, as configured."""
    return float(
        cluster.settings.kube_apiserver.extra_args.get(f"default-{taint}-toleration-seconds", TOLERATION_SECONDS)
    )
