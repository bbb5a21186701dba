"""Sockets: listening on the right addresses and on no others.

`host.socket` is not strict enough: it accepts a wildcard for any address, and does not know a socket's process.
"""

from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import sh
from kbootstrap.verify import layout
from kbootstrap.verify.layout import Port
from kbootstrap.verify.support.parsers import is_loopback, listeners

SS = sh(t"ss --no-header --listening --tcp --numeric --processes")

DAEMONS = (
    "etcd",
    "kube-apiserver",
    "kube-controller",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
    "kube-router",
    "containerd",
    "flanneld",
    "nginx",
    "keepalived",
)
"""Process names as the kernel reports them, truncated to 15 characters."""


def test_port(host: Remote, port: Port) -> None:
    """The port is open on the expected addresses only."""
    found = {listener.address for listener in listeners(host.check_output(SS)) if listener.port == port.number}
    if found or not port.optional:
        assert found == set(port.addresses), f"port {port.number} of {port.owner}"


def test_nothing_else(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The cluster's daemons expose no other port to the network."""
    known = {port.number for port in layout.ports(cluster, subject)}
    if cluster.settings.endpoint.address:  # the user's load balancer may be an nginx on this host
        known.add(cluster.settings.endpoint.port)
    more = {
        f"{listener.program} at {listener.address}, port {listener.port}"
        for listener in listeners(host.check_output(SS))
        if listener.program.startswith(DAEMONS) and listener.port not in known and not is_loopback(listener.address)
    }
    assert more == set(), "these unexpected ports are open to the network"
