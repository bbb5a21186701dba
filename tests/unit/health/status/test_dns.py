"""The API names the DNS pods, and each node queries them. What has changed in between is no finding."""

import json
from types import SimpleNamespace

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.kubernetes.dns import DnsEndpoints, DnsPods, NewestService
from kbootstrap.facts.network.dns import (
    NOERROR,
    NXDOMAIN,
    ClusterDns,
    DnsResponse,
    ResolvesOutside,
    Sandbox,
    SystemSandboxes,
)
from kbootstrap.facts.network.packet_path import DroppingChains
from kbootstrap.health.status.status import all_facts, build_full_status, complete_facts
from kbootstrap.hosts import gather
from tests.support.responses import NO_RESPONSE, failed, listing, ok
from tests.support.status.basic import CLUSTER, NOW, problems
from tests.support.status.objects import item
from tests.support.status.runtime import DNS_PODS, fact, good, seen


def endpoint(address, pod="coredns-1", ready=True):
    return {"addresses": [address], "conditions": {"ready": ready}, "nodeName": "cp1", "targetRef": {"name": pod}}


def endpoint_slice(family, *endpoints, port=53):
    return {"addressType": family, "ports": [{"port": port}], "endpoints": [*endpoints] or None}


def test_the_endpoints_are_the_ready_pods_of_the_deployment_by_family():
    left_out = (endpoint("10.244.0.3", ready=False), endpoint("10.244.0.4", "coredns-local-x"))
    ipv4 = endpoint_slice("IPv4", endpoint("10.244.0.2"), *left_out)
    assert DnsEndpoints().value([listing(ipv4, endpoint_slice("IPv6", endpoint("fd00:244::2")))]) == DNS_PODS
    assert DnsEndpoints().value([listing(endpoint_slice("IPv4", *left_out), endpoint_slice("IPv6"))]) == {}
    assert DnsEndpoints().value([NO_RESPONSE]) is None


def test_all_pods_are_queried_at_the_former_port_while_one_serves_it():
    slices = (endpoint_slice("IPv4", endpoint("10.244.0.2")), endpoint_slice("IPv4", endpoint("10.244.0.3"), port=1053))
    assert DnsEndpoints().value([listing(*slices)]) == {
        4: DnsPods(1053, (("10.244.0.2", "cp1"), ("10.244.0.3", "cp1")))
    }


def test_the_newest_service_is_old_enough_to_be_known():
    young, settled, old = (item("Service", name, age) for name, age in (("young", 5), ("settled", 20), ("old", 900)))
    assert NewestService(15).value([listing(young, settled, old)]) == "settled.shop"
    assert [NewestService(15).value([one]) for one in (listing(young), listing(), NO_RESPONSE)] == [""] * 3


def test_damaged_and_loopback_entries_are_no_sandboxes():
    def entry(interface, address):
        pod = {"cniArgs": [["K8S_POD_NAME", "coredns-1"]], "netns": "/run/netns/a"}
        return json.dumps({**pod, "ifName": interface, "result": {"ips": [{"address": address}]}})

    attached = entry("eth0", "10.244.0.2/24")
    output = "\n".join((attached[:40], '{"result": null}', entry("lo", "127.0.0.1/8"), attached)).encode()
    assert SystemSandboxes().value(output) == (Sandbox("coredns-1", "/run/netns/a", frozenset({"10.244.0.2"})),)


def query_of(name, changed):
    return next(one for one in seen({name: changed})[name] if isinstance(one, ClusterDns))


def test_a_node_also_queries_from_its_own_dns_pods():
    addresses = {"coredns-1": "10.244.0.2", "coredns-local-x": "10.244.0.3", "metrics-server-1": "10.244.0.4"}
    sandboxes = tuple(Sandbox(pod, f"/run/netns/{pod}", frozenset({address})) for pod, address in addresses.items())
    query = query_of("cp1", {SystemSandboxes(): sandboxes})
    assert (query.pod_namespaces, query.local_namespaces) == (
        ("/run/netns/coredns-1",),
        ("/run/netns/coredns-local-x",),
    )
    assert (query.service, query.pods, query.full_size) == (CLUSTER.dns_addresses[0], DNS_PODS[4], True)
    assert query_of("w1", {}).pod_namespaces == ()


@pytest.mark.parametrize(("result", "is_queried"), [("0", True), ("3", True), ("2", False), ("-", False)])
def test_an_outside_name_is_queried_only_if_the_upstream_has_responded(result, is_queried):
    upstream = fact("w1", ResolvesOutside)
    assert query_of("w1", {upstream: upstream.value(f"host 192.0.2.53 {result}\n".encode())}).outside is is_queried


def codes(monkeypatch, rcode_of, later):
    """Return the codes of the problems. `later` has the values after the first round, by the class of a fact."""

    def value(name, one):
        if isinstance(one, ClusterDns):
            return tuple(DnsResponse("host", at, node, rcode_of(one, at)) for at, node in one.pods.nodes)
        values = {DroppingChains: (), **later}
        return values[type(one)] if type(one) in values else good(CLUSTER.host(name), one)

    monkeypatch.setattr(gather, "read_facts", lambda host, facts, **_: Facts({f: value(host.name, f) for f in facts}))
    first = {host.name: Facts({one: good(host, one) for one in all_facts(CLUSTER, host)}) for host in CLUSTER.hosts}
    connections = {name: SimpleNamespace(name=name) for name in first}
    facts = complete_facts(CLUSTER, connections, gather.GatheredFacts(first, {}))
    return {problem.code for problem in problems(build_full_status(CLUSTER, facts.seen, facts.unread, NOW))}


@pytest.mark.parametrize(
    ("address", "expected"),
    [("10.244.0.2", {"dns-pods-unreachable"}), ("10.244.0.8", {"dns-pods-unreachable"}), ("10.244.0.9", set())],
)
def test_after_lost_queries_the_pods_that_are_listed_then_decide(monkeypatch, address, expected):
    later = {DnsEndpoints: {4: DnsPods(53, ((address, "cp1"),))}}
    assert codes(monkeypatch, lambda _query, at: NOERROR if at == "10.244.0.9" else None, later) == expected


@pytest.mark.parametrize(("response", "expected"), [(ok({}), {"dns-stale"}), (failed(404), set())])
def test_an_unknown_service_is_a_finding_only_if_it_still_exists(monkeypatch, response, expected):
    def rcode_of(query, _address):
        return NXDOMAIN if query.name == "web.shop.svc.cluster.local" else NOERROR

    assert codes(monkeypatch, rcode_of, {ResponseTo: response}) == expected
