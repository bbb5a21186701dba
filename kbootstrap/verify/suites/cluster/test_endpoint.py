"""The API endpoint and its virtual IPs."""

import pytest

from kbootstrap.model.cluster import Cluster, holds_vip, is_real_server
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup


def test_vip_holder(hosts: HostGroup, cluster: Cluster) -> None:
    """Exactly one eligible host holds each virtual IP."""
    if not cluster.vips:
        pytest.skip("there is no virtual IP")
    for vip in cluster.with_vips6(cluster.vips):
        shown = hosts.run(sh(t"ip -{vip.version} -oneline address show to {vip}/{vip.max_prefixlen}"))
        eligible = [host.name for host in cluster.hosts if holds_vip(cluster, host)]
        real = [host.name for host in cluster.hosts if is_real_server(cluster, host)]  # they do not announce it
        holders = ", ".join(sorted(name for name, text in shown.items() if f" {vip}/" in text and name not in real))
        assert holders in eligible, f"the holders of {vip}"
