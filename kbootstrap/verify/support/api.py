"""Access to the Kubernetes API: a tunnel to an apiserver and a client certificate that is valid for one day."""

from collections.abc import Mapping
from contextlib import ExitStack

from kbootstrap.errors import KbootstrapError
from kbootstrap.kube.access import api_tunnel
from kbootstrap.kube.client import ApiAccess
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.transport.connection import Connection

__all__ = ["USER", "ApiAccess", "open_api"]

USER = CertificateSpec("kbootstrap-verify", ("system:masters",), client=True)
"""The user that appears in the audit log; its group bypasses RBAC."""

SERVER_NAME = "kubernetes"
"""A name in every apiserver's certificate, regardless of the address used to reach it."""


def open_api(cluster: Cluster, connections: Mapping[str, Connection], stack: ExitStack) -> ApiAccess | str:
    """Open an SSH tunnel to the API through the first control-plane host that works, or return why none does."""
    problems = []
    for host in cluster.control_planes:
        if connection := connections.get(host.name):
            try:
                return stack.enter_context(api_tunnel(cluster, host, connection, USER, SERVER_NAME))
            except (KbootstrapError, ValueError) as error:
                problems.append(f"{host.name}: {error}")
    return "; ".join(problems) or "no control-plane host can be reached"
