"""Stopping all pods of a node with crictl."""

from kbootstrap.components.binaries import CRICTL
from kbootstrap.facts.fact import scaled

KUBELET_UNIT = "kubelet.service"

STOP_SECONDS = 30
"""Grace period for a container to exit: the Kubernetes default."""


def stop_pods() -> str:
    """Shell that stops all pods of a node, including DaemonSet pods. A running kubelet would restart them."""
    crictl = f"{CRICTL.path()} --timeout={scaled(STOP_SECONDS)}s"
    containers = f"xargs --no-run-if-empty --max-args=1 --max-procs=16 {crictl} stop --timeout={STOP_SECONDS}"
    return (
        f"{crictl} ps --quiet | {containers} >/dev/null\n"
        f"{crictl} pods --quiet --state=ready | xargs --no-run-if-empty {crictl} stopp >/dev/null"
    )
