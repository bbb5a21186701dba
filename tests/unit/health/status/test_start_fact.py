"""What a host's units need at their next start."""

import pytest

from kbootstrap.health.status.runtime import start_fact
from tests.support.golden import contexts


@pytest.mark.parametrize(
    ("mode", "programs"),
    [("nftables", ["nft"]), ("iptables", ["iptables"]), ("ipvs", ["iptables", "ipset"]), ("none", [])],
)
def test_each_mode_of_kube_proxy_needs_its_programs(mode, programs):
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"kube_proxy": {"mode": mode}})
    assert [name for _, _, name in start_fact(cluster, cluster.host("w1")).needs] == programs
