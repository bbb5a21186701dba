"""Access to a cluster through a control-plane host: short-lived client certificates, and a tunnel to its apiserver."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import PurePosixPath

from kbootstrap.kube.client import ApiAccess
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.transport.connection import Connection

CERTIFICATE_DAYS = 1
"""Longer than any run; the certificate is never stored."""

CLUSTER_CA = (paths.CA_CERTIFICATE, paths.CA_KEY)
ETCD_CA = (paths.ETCD_CA_CERTIFICATE, paths.ETCD_CA_KEY)


def issue_credentials(
    connection: Connection, ca_files: tuple[PurePosixPath, PurePosixPath], client: CertificateSpec, server_name: str
) -> Credentials:
    """Read a CA's certificate and key from the host, and issue a client certificate with them. Raises CommandFailed."""
    ca = CA(*(connection.get(str(path)) for path in ca_files))
    certificate, key = issue_certificate(ca, client, datetime.now(UTC), CERTIFICATE_DAYS)
    return Credentials(server_name, ca.certificate.decode(), certificate.decode(), key.decode())


@contextmanager
def api_tunnel(
    cluster: Cluster, host: Host, connection: Connection, user: CertificateSpec, server_name: str
) -> Iterator[ApiAccess]:
    """Issue a certificate for `user`, and open an SSH tunnel to the host's apiserver. Raises KbootstrapError."""
    credentials = issue_credentials(connection, CLUSTER_CA, user, server_name)
    with connection.tunnel(str(host.address), cluster.apiserver_port) as port:
        yield ApiAccess(port, credentials)
