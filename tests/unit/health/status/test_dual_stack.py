"""Faults of IPv6 alone, in a dual-stack cluster whose IPv4 works."""

from dataclasses import replace
from ipaddress import IPv6Interface, IPv6Network

import pytest

from kbootstrap.facts.installed.health import HealthResult
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.network.dns import DnsResponse
from kbootstrap.facts.network.pod_network import Flannel, FlannelState
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.status import build_full_status
from kbootstrap.model.sections.settings import Settings
from tests.support.preflight_facts import VIP, cluster
from tests.support.status.basic import NOW, view
from tests.support.status.runtime import CIDRS, NODES, gathered, good

NETWORK = {"pods": ["10.244.0.0/16", "fd00:244::/48"], "services": ["10.96.0.0/16", "fd00:96::/108"]}
CLUSTER = cluster(Settings.model_validate({"endpoint": {"vip": [str(VIP), "2001:db8::100"]}, "network": NETWORK}))
CIDRS6 = {name: IPv6Network(f"fd00:244:0:{number}::/64") for number, name in enumerate(CIDRS)}
ROUTES = frozenset(map(str, (*CIDRS.values(), *CIDRS6.values())))


def reported(containing, value):
    """Return the problems if those facts of cp1 that contain a text have this value."""

    def value_of(host, fact):
        if host.name == "cp1" and containing in repr(fact):
            return value
        if isinstance(fact, ApiState):
            return view(*(replace(node, pod_cidr6=CIDRS6[name]) for name, node in NODES.items()))
        if isinstance(fact, Identity) and host.name == "cp1":
            [link] = good(host, fact).interfaces
            return replace(good(host, fact), interfaces=(replace(link, addresses6=(IPv6Interface("2001:db8::100"),)),))
        return FlannelState(CIDRS[host.name], ROUTES) if isinstance(fact, Flannel) else good(host, fact)

    return diagnose(build_full_status(CLUSTER, gathered(CLUSTER, value_of), {}, NOW), CLUSTER.settings)


@pytest.mark.parametrize(
    ("containing", "value", "what"),
    [
        ("ip6 kube-proxy", False, "IPv6 Services do not work here"),
        ("ip6 flannel-ipv6", False, "no IPv6 egress"),
        ("Flannel(", FlannelState(CIDRS["cp1"], ROUTES - {str(CIDRS6["w1"])}), "no IPv6 route to the pods of w1"),
        ("Flannel(", FlannelState(CIDRS["cp1"], frozenset()), "no route to the pods of cp2, cp3, w1"),
        ("fd00:96::a", (DnsResponse("host", "fd00:244:0:1::2", "cp2", None),), "CoreDNS pods on cp2 over IPv6"),
        ("fd00:96::a", (DnsResponse("host", "fd00:96::a", None, None),), "the DNS Service at fd00:96::a"),
        ("[2001:db8::100]", HealthResult(0, 2.0, "timeout"), "its IPv6 VIP: timeout"),
    ],
)
def test_it_is_reported(containing, value, what):
    [found] = reported(containing, value)
    assert (found.where, what in found.message) == ("cp1", True), found


def test_a_host_needs_no_ipv6_default_route():
    assert reported("fd00:96::a", (DnsResponse("host", "fd00:96::a", None, None, unroutable=True),)) == []
