"""What is in effect is compared, and not only what kbootstrap has written."""

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

import pytest

from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.objects import ExpectedObjects, ObjectStates
from kbootstrap.facts.network.dns import LOCAL_POD, OUTSIDE, SERVFAIL, ClusterDns, DnsResponse
from kbootstrap.facts.network.packet_path import ChosenRoutes, DroppingChains, RoutingRules
from kbootstrap.facts.network.pod_network import FirstCniConfig, Flannel
from kbootstrap.facts.network.resolver import DnsPodServers
from kbootstrap.facts.system.identity import Identity, Route
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from tests.support.status.basic import CLUSTER, view
from tests.support.status.objects import item, problems
from tests.support.status.runtime import CIDRS, NODES, good

WORKING = good(CLUSTER.host("w1"), ClusterDns("", None, None))
LOST = (WORKING[0], replace(WORKING[1], rcode=None))


def on_w1(kind, value):
    """`value` is the fact's, or a function of its healthy value."""

    def answer(host, fact):
        healthy = good(CLUSTER.host(host), fact)
        return healthy if host != "w1" else value(healthy) if callable(value) else value

    return {kind: answer}


def pod(address, **spec):
    return item("Pod", spec={"nodeName": "w1", **spec}, status={"phase": "Running", "podIP": address})


def test_another_cni_file_is_named_with_the_addresses_that_it_gave():
    bridge = on_w1(FirstCniConfig, ("10-containerd-net.conflist", '{"subnet": "10.88.0.0/16"}'))
    [problem] = problems(pod("10.88.0.2"), answers=bridge)
    assert (problem.where, problem.code, problem.commands) == ("w1", "pod-network-overridden", ())
    assert "uses /etc/cni/net.d/10-containerd-net.conflist" in problem.message
    assert "shop/a (10.88.0.2)" in problem.message
    assert [one.code for one in (*problems(answers=bridge), *problems(pod("10.88.0.2")))] == [problem.code] * 2


@pytest.mark.parametrize(
    "file",
    [("00-multus.conf", '{"type": "multus-shim"}'), ("02-istio.conflist", '"10.244.3.0/24"'), ("87-podman.conf", "{}")],
)
def test_a_file_that_gives_flannels_addresses_or_comes_later(file):
    assert problems(pod("10.244.3.9"), answers=on_w1(FirstCniConfig, file)) == []
    assert problems(pod("198.18.0.21", hostNetwork=True), answers=on_w1(FirstCniConfig, file)) == []


def test_a_finished_pod_may_have_an_address_of_a_former_pod_cidr():
    assert problems(pod("10.88.0.2") | {"status": {"phase": "Succeeded", "podIP": "10.88.0.2"}}) == []


def test_the_first_cni_file_is_chosen_by_bytes():
    assert FirstCniConfig("/d").value(b"\0a.conf\0x\0B.conflist\0y") == ("B.conflist", "y")


def routing(chosen, rules=(), more=()):
    routes = (*(Route(cidr, "cni0" if name == "w1" else "flannel.1") for name, cidr in CIDRS.items()), *more)

    def choose(_host, fact):
        main = {a: next((r.interface for r in routes if a in r.network), "eth0") for a in fact.addresses}
        return main | {IPv4Address(address): interface for address, interface in chosen.items()}

    identity = on_w1(Identity, lambda healthy: replace(healthy, routes=routes))
    return identity | on_w1(RoutingRules, rules) | {ChosenRoutes: choose}


def test_policy_routing_precedes_the_queries_that_it_loses():
    rules = ("5270: from all lookup 52",)
    assert problems(answers=routing({}, rules)) == []
    cause, lost = problems(answers=routing({"10.244.0.2": ""}, rules) | on_w1(ClusterDns, LOST))
    assert cause.text.startswith("w1: its packets for the pods of cp1 are discarded")
    assert rules[0] in cause.message
    assert lost.hint == "first repair w1 [route-overridden]"


def test_a_narrower_route():
    [problem] = problems(answers=routing({"10.244.1.64": "tun0"}, more=[Route(IPv4Network("10.244.1.0/25"), "tun0")]))
    assert "the pods of cp2 leave through tun0" in problem.message


def test_the_kernels_answers():
    addresses = tuple(map(IPv4Address, ("10.244.0.2", "10.244.1.2", "10.244.2.2")))
    output = b"10.244.0.2 via 10.244.0.0 dev flannel.1 src 1.2.3.4 \\ cache\nlocal 10.244.2.2 dev lo table local\n"
    assert [*ChosenRoutes(addresses).value(output).values()] == ["flannel.1", "", "lo"]
    assert RoutingRules().value(b"0:\tfrom all lookup local\n9:\tfrom all lookup 52\n") == ("9: from all lookup 52",)
    ruleset = (
        b"table ip kube-proxy {\nchain a {\nreject\ntable ip filter {\nchain KUBE-X {\ndrop\nchain INPUT {\ndrop\n"
    )
    assert DroppingChains().value(ruleset) == ("ip filter INPUT",)


def test_a_node_that_does_not_forward():
    answers = {DroppingChains: ("ip filter FORWARD",)}
    assert problems(answers=answers | on_w1(ClusterDns, (*WORKING, replace(WORKING[1], source=LOCAL_POD)))) == []
    [problem] = problems(answers=answers | on_w1(ClusterDns, (*WORKING, replace(LOST[1], source=LOCAL_POD))))
    assert (problem.where, problem.code, "ip filter FORWARD on w1" in problem.hint) == ("w1", "pod-traffic-lost", True)


def test_lost_packets_without_a_known_cause_get_a_guess():
    [problem] = problems(answers=on_w1(ClusterDns, LOST) | {DroppingChains: ("inet vpn input",)})
    assert problem.hint.startswith("ruled out: flannel's routes, policy routing; a guess: packets are dropped")
    assert "inet vpn input on w1" in problem.hint


@pytest.mark.parametrize(
    ("former", "advice"), [(("192.0.2.53",), "`kubectl -n kube-system rollout restart"), ((), "ruled out")]
)
def test_outside_names_that_the_host_resolves(former, advice):
    failed = DnsResponse(OUTSIDE, "10.244.0.2", "cp1", SERVFAIL)
    [problem] = problems(answers=on_w1(ClusterDns, (*WORKING, failed)) | {DnsPodServers: former})
    assert (problem.code, problem.hint.startswith(advice)) == ("dns-not-forwarding", True)
    assert problems(answers=on_w1(ClusterDns, (*WORKING, replace(failed, rcode=3)))) == []


ROLE = Manifests.from_yaml(
    "coredns", b"{apiVersion: v1, kind: ClusterRole, metadata: {name: dns}, rules: [{verbs: [list, watch]}]}"
)


@pytest.mark.parametrize(
    ("rules", "manager", "expected"),
    [
        ([{"verbs": ["list"]}], "kubectl-edit", ["objects changed since the last `up`: ClusterRole dns (rules)"]),
        ([{"verbs": ["list", "watch"], "added": "default"}], "kubectl-edit", []),
        ([{"verbs": ["list"]}], "an-operator", []),
    ],
)
def test_the_content_of_core_objects(rules, manager, expected):
    [wanted] = ROLE.objects
    metadata = wanted["metadata"] | {"managedFields": [{"manager": manager, "fieldsV1": {"f:rules": {}}}]}
    answers = {
        ExpectedObjects: ObjectStates([wanted | {"rules": rules, "metadata": metadata}]),
        PathState: lambda _host, fact: (
            PathStat("file", content=ROLE.content) if fact.path == ROLE.file.path else ABSENT
        ),
    }
    assert [problem.message for problem in problems(answers=answers)] == expected


def test_an_unavailable_network_is_no_pressure():
    node = replace(NODES["w1"], pressures=("NetworkUnavailable",), network_message="CalicoIsDown")
    [problem] = problems(answers={ApiState: view(*NODES.values(), node)})
    assert ("CalicoIsDown" in problem.message, "`systemctl restart flanneld`" in problem.hint) == (True, True)


@pytest.mark.parametrize(
    ("state", "words"),
    [
        ({"mac": "bb"}, "flannel.1 has the MAC address bb, and the other nodes send to aa"),
        ({"tunnels": {"10.244.0.0/24 cc 198.18.0.11"}}, "the routes to the pods of cp1 have outdated entries"),
        ({"unresolved": {"10.244.0.0/24"}}, "the routes to the pods of cp1 lack their neighbor or FDB entries"),
    ],
)
def test_flannels_tunnels_follow_the_nodes(state, words):
    api = view(*(replace(node, tunnel=f"aa {CLUSTER.host(name).address}") for name, node in NODES.items()))
    healthy = {"mac": "aa", "tunnels": {"10.244.0.0/24 aa 198.18.0.11"}}
    assert problems(answers={ApiState: api} | on_w1(Flannel, lambda own: replace(own, **healthy))) == []
    [problem] = problems(answers={ApiState: api} | on_w1(Flannel, lambda own: replace(own, **state)))
    assert (words in problem.message, problem.commands) == (True, (("up",),))


def test_an_apiserver_advertises_another_address():
    def endpoints(*last, age=60):
        listed = [{"addresses": [f"198.18.0.{number}"]} for number in last]
        return item("EndpointSlice", "kubernetes", age, namespace="default") | {"endpoints": listed}

    assert problems(endpoints(11, 12)) == problems(endpoints(11, 99, 13, age=10)) == []
    [problem] = problems(endpoints(11, 99, 13))
    assert problem.message.endswith("to 198.18.0.99, no control-plane host, and none to cp2")
