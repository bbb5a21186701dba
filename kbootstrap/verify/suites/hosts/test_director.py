"""LVS forwarding from a director to the proxies behind it."""

from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.ports import PROXY_FOR_DIRECTORS
from kbootstrap.shell import sh
from kbootstrap.verify.layout import RealServer, real_servers
from kbootstrap.verify.support.parsers import ipvs_service
from kbootstrap.verify.support.queries import readyz


def test_service(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The kernel forwards API connections to the control-plane hosts only."""
    assert cluster.lvs is not None
    scheduler, servers = _forwarded(host, subject, cluster)
    persistence = f" -p {cluster.lvs.persistence_seconds}" if cluster.lvs.persistence_seconds else ""
    hint = "on the host: ipvsadm -L -n; journalctl -u kube-endpoint-keepalived"
    assert scheduler == f"-s {cluster.lvs.scheduler}{persistence}", hint
    unknown = sorted(servers.keys() - {server.address for server in real_servers(cluster, subject)})
    assert unknown == [], hint


def test_real_server(host: Remote, subject: Host, cluster: Cluster, real_server: RealServer) -> None:
    """Connections are forwarded to the control-plane host with the inventory's method."""
    _, servers = _forwarded(host, subject, cluster)
    hint = "is its proxy unhealthy, or is it in maintenance? On the host: ipvsadm -L -n"
    assert servers.get(real_server.address, "missing") == real_server.forwarding, hint


def test_proxy(host: Remote, subject: Host, cluster: Cluster, control_plane: Host) -> None:
    """The LVS director reaches a ready apiserver through the nginx proxy of a control-plane host.

    The request uses a separate port on that host: a director that holds the virtual IP reaches only itself at that IP.
    """
    # Any apiserver may respond: its certificate has the endpoint's name, but not the names of other hosts.
    through = sh(t"--connect-to ::{control_plane.address}:{PROXY_FOR_DIRECTORS}")
    response = readyz(host, cluster, cluster.api_server_for(subject), through)
    assert response == "ok", f"on {control_plane.name}: journalctl -u kube-endpoint-nginx"


def _forwarded(host: Remote, subject: Host, cluster: Cluster) -> tuple[str, dict[str, str]]:
    service = cluster.api_server_for(subject)
    # A proxy that responded slowly once is added back within seconds.
    table = sh(t"""\
for try in 1 2 3 4 5 6 7 8 9 10; do
  table=$(ipvsadm --save --numeric) || exit
  [ "$(printf '%s\\n' "$table" | grep -c -- '^-a -t {service} ')" -lt {len(real_servers(cluster, subject))} ] || break
  sleep 1
done
printf '%s\\n' "$table"
""")
    return ipvs_service(host.check_output(table), service)
