"""Access to the Kubernetes API: a tunnel to an apiserver and a client certificate that is valid for one day."""

from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass

from kbootstrap.errors import KbootstrapError
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.probes.spec import Credentials
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.probing.credentials import CLUSTER_CA, issue_credentials

USER = CertificateSpec("kbootstrap-verify", ("system:masters",), client=True)
"""The user that appears in the audit log; its group bypasses RBAC."""

SERVER_NAME = "kubernetes"
"""A name in every apiserver's certificate, regardless of the address used to reach it."""


@dataclass(frozen=True, slots=True)
class ApiAccess:
    """The local loopback port of an SSH tunnel to the Kubernetes API, and the credentials for that API."""

    port: int
    credentials: Credentials


def open_api(cluster: Cluster, connections: Mapping[str, Connection], stack: ExitStack) -> ApiAccess | str:
    """Open an SSH tunnel to the API through the first control-plane host that works, or return why none does."""
    problems = []
    for host in cluster.control_planes:
        if connection := connections.get(host.name):
            try:
                credentials = issue_credentials(connection, CLUSTER_CA, USER, SERVER_NAME)
                tunnel = connection.tunnel(str(host.address), cluster.apiserver_port)
                return ApiAccess(stack.enter_context(tunnel), credentials)
            except (KbootstrapError, ValueError) as error:
                problems.append(f"{host.name}: {error}")
    return "; ".join(problems) or "no control-plane host can be reached"
