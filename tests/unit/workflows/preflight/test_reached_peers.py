"""Whom hosts try to reach, so that a firewall between any two kinds of hosts is found."""

from collections import Counter

from kbootstrap.facts.reach import PeerPorts
from kbootstrap.model.cluster import TRIED_WORKERS, Role
from kbootstrap.workflows.preflight.between import between_facts
from tests.golden.sites import TOPOLOGIES, cluster, hosts


def tried(of, name):
    [ports] = [fact for fact in between_facts(of, of.host(name)) if isinstance(fact, PeerPorts)]
    return {peer.address for peer in ports.peers}


def test_hosts_of_an_ordinary_cluster_reach_all_others():
    of = TOPOLOGIES["five-etcd"]
    for host in of.hosts:
        assert tried(of, host.name) == {peer.address for peer in of.hosts if peer != host}


def test_in_a_large_one_each_worker_is_tried_by_several_others():
    first = hosts("cp", 11, 3, frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    of = cluster((*first, *hosts("w", 21, 200, frozenset({Role.WORKER}))), {})
    asked = Counter(address for host in of.hosts for address in tried(of, host.name))
    assert {asked[host.address] for host in first} == {len(of.hosts) - 1}
    assert min(asked[host.address] for host in of.hosts) == TRIED_WORKERS
    assert max(len(tried(of, host.name)) for host in of.hosts) == TRIED_WORKERS + len(first)
