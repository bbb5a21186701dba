"""Looking up hosts."""

from dataclasses import replace

import pytest

from tests.support.counting import Counted
from tests.support.golden.contexts import TOPOLOGIES


def test_host_lookups_are_cached() -> None:
    hosts = Counted(TOPOLOGIES["load-balancers"].hosts)
    cluster = replace(TOPOLOGIES["load-balancers"], hosts=hosts)
    for _ in range(100):
        assert [cluster.host(name).name for name in ("cp1", "lb2")] == ["cp1", "lb2"]
        assert [host.name for host in cluster.control_planes] == ["cp1", "cp2", "cp3"]
        assert [host.name for host in cluster.etcd_members] == ["cp1", "cp2", "cp3"]
        assert [host.name for host in cluster.vip_hosts] == ["lb1", "lb2"]
        assert len(cluster.nodes) == 5
    assert hosts.looks <= 5
    with pytest.raises(KeyError):
        cluster.host("other")
