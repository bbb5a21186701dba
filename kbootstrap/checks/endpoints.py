"""The daemons' health endpoints, used by playbook checks and by `status`."""

from kbootstrap.model.cluster import Cluster, Host

CONTROLLER_MANAGER = "https://127.0.0.1:10257/healthz"
SCHEDULER = "https://127.0.0.1:10259/healthz"
KUBELET = "http://127.0.0.1:10248/healthz"
KUBE_PROXY = "http://127.0.0.1:10256/livez"
"""Not /healthz, which also fails on a node that is about to be deleted."""
KUBE_ROUTER = "http://127.0.0.1:20244/healthz"


def apiserver(cluster: Cluster, host: Host) -> str:
    """Return the readiness URL of a control-plane host's API server."""
    return f"https://{host.address}:{cluster.settings.endpoint.port}/readyz"
