"""Which peers each host probes, so that a firewall between any two kinds of hosts is found."""

from collections import Counter
from dataclasses import replace

from kbootstrap.facts.network.reachability import PeerPorts
from kbootstrap.health.preflight.peers import peer_facts
from kbootstrap.model.cluster import MAX_PROBED_WORKERS, Role
from tests.support.golden.contexts import TOPOLOGIES, cluster, hosts


def tried(of, name):
    [ports] = [fact for fact in peer_facts(of, of.host(name)) if isinstance(fact, PeerPorts)]
    return {peer.address for peer in ports.peers}


def test_hosts_of_an_ordinary_cluster_reach_all_others():
    of = TOPOLOGIES["five-etcd"]
    for host in of.hosts:
        assert tried(of, host.name) == {peer.address for peer in of.hosts if peer != host}


def large():
    first = hosts("cp", 11, 3, frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    return cluster((*first, *hosts("w", 21, 200, frozenset({Role.WORKER}))), {})


def test_all_pairs_are_probed_on_request():
    assert len(tried(replace(large(), all_pairs=True), "w7")) == 202


def test_the_reduced_cluster_of_a_host_has_the_same_peers():
    of = large()
    for host in of.hosts:
        near = of.around(host)
        assert (near.peers(host), near.control_planes) == (of.peers(host), of.control_planes)
        assert len(near.hosts) <= MAX_PROBED_WORKERS + 4


def test_in_a_large_cluster_each_worker_is_probed_by_several_hosts():
    of = large()
    first = of.control_planes
    probes = Counter(address for host in of.hosts for address in tried(of, host.name))
    assert {probes[host.address] for host in first} == {len(of.hosts) - 1}
    assert min(probes[host.address] for host in of.hosts) == MAX_PROBED_WORKERS
    assert max(len(tried(of, host.name)) for host in of.hosts) == MAX_PROBED_WORKERS + len(first)
