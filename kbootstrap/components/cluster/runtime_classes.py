"""A RuntimeClass for each of the inventory's runtimes, and the node labels that it schedules pods by."""

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.manifests import Object

ENTRY = "containerd.runtimes"
"""The entry name among the objects that the inventory adds to the cluster. No entry of `manifests` has a dot."""


def runtime_labels(cluster: Cluster, host: Host) -> dict[str, str]:
    """The labels that say which runtimes a node has."""
    return {_label(name): "true" for name in cluster.settings_for(host).containerd.runtimes}


def runtime_classes(cluster: Cluster) -> tuple[Object, ...]:
    """The RuntimeClasses of the runtimes that any node has."""
    runtimes = (entry for node in cluster.nodes for entry in cluster.settings_for(node).containerd.runtimes.items())
    return tuple(
        {
            "apiVersion": "node.k8s.io/v1",
            "kind": "RuntimeClass",
            "metadata": {"name": name},
            "handler": name,
            "scheduling": {"nodeSelector": {_label(name): "true"}},
        }
        for name in sorted({name for name, runtime in runtimes if runtime.runtime_class})
    )


def _label(runtime: str) -> str:
    return f"runtime.kbootstrap.io/{runtime}"
