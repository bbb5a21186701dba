"""Stopping all pods of a node with crictl."""

from kbootstrap.components.binaries import CRICTL
from kbootstrap.transport.timeouts import scaled

KUBELET_UNIT = "kubelet.service"

STOP_SECONDS = 30
"""Grace period for a container to exit: the Kubernetes default."""

CRICTL_TIMEOUT = f"--timeout={scaled(2 * STOP_SECONDS)}s"
"""crictl's option for calls that stop pods. Its default of 2 s is too short on a busy host."""


def stop_pods() -> str:
    """Shell that stops all pods of a node, including DaemonSet pods. A running kubelet would restart them."""
    crictl = f"{CRICTL.path()} {CRICTL_TIMEOUT}"
    containers = f"xargs --no-run-if-empty --max-args=1 --max-procs=16 {crictl} stop --timeout={STOP_SECONDS}"
    return (
        f"{crictl} ps --quiet | {containers} >/dev/null\n"
        f"{crictl} pods --quiet --state=ready | xargs --no-run-if-empty {crictl} stopp >/dev/null"
    )
