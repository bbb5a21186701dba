"""The host's own etcd member."""

from testinfra.host import Host as Remote

from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import sh
from kbootstrap.verify.support.queries import etcdctl, max_time


def test_healthy(host: Remote, cluster: Cluster) -> None:
    """The member serves a read that needs a quorum."""
    health = host.run(sh(t"{etcdctl(cluster)} endpoint health"))
    assert health.succeeded, "etcd has no quorum, or the member is not part of it; on the host: journalctl -u etcd"


def test_clients_need_a_certificate(host: Remote, subject: Host, cluster: Cluster) -> None:
    """Clients without a certificate from the etcd CA are rejected."""
    exit_codes = {
        port: host.run(
            sh(t"{CURL} --insecure {max_time(cluster)} --output /dev/null https://{subject.address}:{port}/version")
        ).rc
        for port in (2379, 2380)
    }
    accepting = {port: code for port, code in exit_codes.items() if code == 0}
    assert accepting == {}, "these ports accept a client without a certificate"
