"""Stopping all pods of a node with crictl."""

from kbootstrap.components.binaries import CRICTL
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

KUBELET_UNIT = "kubelet.service"

STOP_SECONDS = 30
"""Grace period for a container to exit: the Kubernetes default."""

CRICTL_TIMEOUT = sh(t"--timeout={scaled(2 * STOP_SECONDS)}s")
"""crictl's option for calls that stop pods. Its default of 2 s is too short on a busy host."""


def stop_pods() -> Script:
    """Shell that stops all pods of a node, including DaemonSet pods. A running kubelet would restart them."""
    crictl = sh(t"{CRICTL.path()} {CRICTL_TIMEOUT}")
    containers = sh(t"xargs --no-run-if-empty --max-args=1 --max-procs=16 {crictl} stop --timeout={STOP_SECONDS}")
    return sh(
        t"{crictl} ps --quiet | {containers} >/dev/null\n"
        t"{crictl} pods --quiet --state=ready | xargs --no-run-if-empty {crictl} stopp >/dev/null"
    )
