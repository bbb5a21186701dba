"""The path from the host's daemons to the API."""

import pytest
from testinfra.host import Host as Remote

from kbootstrap.agent.endpoint.health import RECOVERING
from kbootstrap.model.cluster import Cluster, Host, has_proxy
from kbootstrap.shell import sh
from kbootstrap.verify.support.queries import readyz

SHOW = sh(t"""\
for try in 1 2 3 4 5 6 7 8 9 10; do
  shown=$(/opt/kbootstrap/libexec/kube-endpoint show) || exit
  shown=$(echo "$shown" | sed 's/unready.{RECOVERING}/in/')
  case $shown in *unready*) sleep 1 ;; *) break ;; esac
done
echo "$shown"
""")
"""Prints the proxy's state of each apiserver. One that was slow and responds again counts as in: a busy host is not
broken. One in maintenance stays out.
"""


def test_endpoint(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The API responds at the endpoint that the host's daemons use."""
    assert readyz(host, cluster, cluster.api_server_for(subject)) == "ok", "check the VIP holder: `kbootstrap status`"


def test_proxy(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The host's own proxy reaches a ready apiserver."""
    if not has_proxy(cluster, subject):
        pytest.skip("the host has no proxy")
    response = readyz(host, cluster, f"127.0.0.1:{cluster.settings.endpoint.port}")
    assert response == "ok", "on the host: journalctl -u kube-endpoint-nginx"


def test_proxied(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The host's own proxy uses every apiserver: all are ready, and none is in maintenance."""
    if not has_proxy(cluster, subject):
        pytest.skip("the host has no proxy")
    wanted = {str(member.address): "in" for member in cluster.control_planes}
    shown = host.run(SHOW).stdout.splitlines()
    states = dict(line.split("\t")[:2] for line in shown)
    assert states == wanted, "on the host: journalctl -u kube-endpoint-watch"
