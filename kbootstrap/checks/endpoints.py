"""The daemons' health endpoints, used by playbook checks and by `status`."""

from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.shell import sh

CONTROLLER_MANAGER = f"https://127.0.0.1:{ports.CONTROLLER_MANAGER}/healthz"
SCHEDULER = f"https://127.0.0.1:{ports.SCHEDULER}/healthz"
KUBELET = f"http://127.0.0.1:{ports.KUBELET_HEALTH}/healthz"
KUBE_PROXY = f"http://127.0.0.1:{ports.KUBE_PROXY_HEALTH}/livez"
"""Not /healthz, which also fails on a node that is about to be deleted."""
KUBE_ROUTER = f"http://127.0.0.1:{ports.KUBE_ROUTER_HEALTH}/healthz"
KUBE_ROUTER_SYNCED = "/run/kube-router/ip"
"""A file that exists once kube-router has written its rules for IPv4."""

CILIUM_HEALTHY = sh(
    t"{CURL} --show-error --fail --max-time 3 --header brief:true 127.0.0.1:{ports.CILIUM_HEALTH}/healthz"
)
"""A command that succeeds if the host's Cilium agent is healthy."""
CILIUM_CONFLIST = "/etc/cni/net.d/05-cilium.conflist"
"""Written by the agent when it is first ready, and kept while it restarts."""


def apiserver(cluster: Cluster, host: Host) -> str:
    """Return the readiness URL of a control-plane host's API server."""
    return f"https://{host.address}:{cluster.apiserver_port}/readyz"
