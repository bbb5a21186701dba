"""NetworkPolicies are enforced by default with flannel, from a pod's first packet, until the inventory says no."""

import json
from collections.abc import Iterator
from pathlib import PurePosixPath

import pytest

from tests.support.e2e.policies import AGNHOST, HOLDS_SECONDS
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

TENANTS = {"shop": {"namespaces": ["shop", "shop-test"]}, "billing": {"namespaces": ["billing"]}}
NAMESPACES = ("shop", "shop-test", "billing", "default")
LEFTOVERS = """iptables-save | grep -e KUBE-ROUTER -e KUBE-POD-FW; ipset list -name | grep KUBE-SRC
nft list tables | grep policies; find /run /etc -name 'kube-router*' -not -path '/run/systemd/*'"""
DENY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "deny"},
    "spec": {"podSelector": {"matchLabels": {"closed": "yes"}}, "policyTypes": ["Ingress", "Egress"]},
}
DROP_IN = PurePosixPath("/etc/systemd/system/kube-router.service.d/fail.conf")
WITHOUT_GATE = """for file in /opt/kbootstrap/libexec/kube-router/*; do rm $file; done; systemctl restart kube-router
nft delete table ip kbootstrap-policies"""


@pytest.fixture(scope="module")
def teams(addons_journey: Testbed) -> Iterator[Testbed]:
    """A pod in each namespace that serves and can send requests."""
    testbed = addons_journey
    testbed.write({"tenants": TENANTS})
    try:
        assert "can reach those of others" not in testbed.run("up").expect().text
        testbed.run("verify").expect(0, "tests passed")
        for namespace in NAMESPACES:
            testbed.kubectl(f"-n {namespace} run web --image={AGNHOST} --image-pull-policy=Never -- netexec")
        for namespace in NAMESPACES:
            testbed.kubectl(f"-n {namespace} wait --for=condition=Ready pod/web --timeout=9s")
        yield testbed
    finally:
        testbed.write({"addons": {"network-policies": True}})
        testbed.run("up").expect()
        testbed.write({})
        testbed.kubectl("delete pod,networkpolicy --all --grace-period=1")
        testbed.kubectl("delete namespace shop shop-test billing --ignore-not-found --wait=false")


def reached(testbed: Testbed, source: str) -> list[str]:
    """The namespaces whose pods a pod can reach, and `dns` if it can resolve a name."""
    addresses = {
        name: testbed.kubectl(f"-n {name} get pod web --output=jsonpath={{.status.podIP}}:8080") for name in NAMESPACES
    }
    addresses["dns"] = "kubernetes.default.svc:443"
    connect = f"kubectl -n {source} exec web -- /agnhost connect --timeout=2s"
    tries = "\n".join(f"{connect} {address} >/dev/null 2>&1 && echo {name}" for name, address in addresses.items())
    return testbed.ssh("cp1", f"{tries}\ntrue").split()


def test_tenants_do_not_reach_each_other(teams: Testbed) -> None:
    others = {"billing": ["billing", "default", "dns"], "shop": ["shop", "shop-test", "default", "dns"]}
    for team, allowed in others.items():
        wait_until(lambda: reached(teams, team) == allowed, seconds=HOLDS_SECONDS, what=f"{team} reaches {allowed}")  # noqa: B023
    assert reached(teams, "default") == [*NAMESPACES, "dns"]
    teams.run("status").expect(0, f"network-policies: {len(teams.nodes)} of {len(teams.nodes)} nodes have it")
    taken = teams.on_all("ps -C kube-router -o cputimes=,rss=", teams.nodes)
    teams.note(f"kube-router: {', '.join(f'{name} {usage} (s, KiB)' for name, usage in taken.items())}")
    teams.require_converged()


def start(testbed: Testbed, name: str, labels: str, arguments: str) -> None:
    """Start a pod on w1 that is not restarted."""
    options = f"--labels={labels} --restart=Never --overrides='{json.dumps({'spec': {'nodeName': 'w1'}})}'"
    testbed.kubectl(f"run {name} --image={AGNHOST} --image-pull-policy=Never {options} -- {arguments}")


def ends(testbed: Testbed, labels: str) -> list[str]:
    """Wait for the pods with these labels, and return how each has ended."""
    query = f"get pods --selector={labels} --output=jsonpath={{.items[*].status.phase}}"
    wait_until(lambda: {*testbed.kubectl(query).split()} <= {"Failed", "Succeeded"}, seconds=90, what="the pods end")
    return testbed.kubectl(query).split()


def test_a_pod_is_isolated_from_its_first_packet_and_others_are_only_delayed(teams: Testbed) -> None:
    teams.ssh("cp1", "kubectl apply --filename=-", stdin=json.dumps(DENY))
    target = teams.kubectl("get pod web --output=jsonpath={.status.podIP}:8080")
    for number in range(5):
        start(teams, f"closed-{number}", "closed=yes", f"connect --timeout=20s {target}")
        start(teams, f"free-{number}", "closed=no", f"connect --timeout=20s {target}")
    assert (ends(teams, "closed=yes"), ends(teams, "closed=no")) == (["Failed"] * 5, ["Succeeded"] * 5)
    teams.kubectl("delete pods --selector=closed")


def test_a_pod_stays_closed_while_kube_router_is_stopped_and_after_a_reboot(teams: Testbed) -> None:
    def connects(name: str) -> bool:
        address = teams.kubectl(f"get pod {name} --output=jsonpath={{.status.podIP}}")
        return bool(teams.ssh("w2", f"curl --silent --max-time 2 http://{address}:8080/hostname", check=False))

    teams.ssh("w1", "systemctl stop kube-router")
    try:
        for name, closed in (("shut", "yes"), ("open", "no")):
            start(teams, name, f"closed={closed}", "netexec")
        teams.kubectl("wait --for=condition=Ready pod/shut pod/open --timeout=9s")
        assert (connects("shut"), connects("open")) == (False, False)
        teams.ssh("w1", f"mkdir {DROP_IN.parent}; printf '[Service]\\nExecStartPre=/bin/false\\n' >{DROP_IN}")
        with teams.without_power("w1"):
            pass
        wait_until(lambda: "eth0" in teams.ssh("w1", "ip -all netns exec ip link"), seconds=90, what="pods run again")
        assert "elements" not in teams.ssh("w1", "nft list set ip kbootstrap-policies admitted")
    finally:
        teams.ssh("w1", f"rm -rf {DROP_IN.parent}; systemctl daemon-reload; systemctl restart kube-router")
    teams.kubectl("delete pods shut open --grace-period=1")
    for name, closed in (("shut", "yes"), ("open", "no")):
        start(teams, name, f"closed={closed}", "netexec")
    wait_until(lambda: connects("open"), seconds=HOLDS_SECONDS, what="a pod without a policy is reached")
    teams.kubectl("wait --for=condition=Ready pod/shut --timeout=9s")
    assert not connects("shut")


def test_status_and_verify_notice_missing_rules(teams: Testbed) -> None:
    teams.ssh("w1", "iptables --flush FORWARD")
    teams.run("status").expect(7, "NetworkPolicies do not apply here")
    teams.ssh("w1", WITHOUT_GATE)
    teams.run("verify", "--live-only").expect(7, "from its first packet", "it got through")
    teams.run("up").expect()
    teams.require_converged()


def test_saying_no_needs_confirmation_and_leaves_nothing(teams: Testbed) -> None:
    teams.change({"addons": {"network-policies": False}})
    teams.run("up", "--yes").expect(5, "billing/kbootstrap", "--allow-data-loss")
    assert "shop" not in reached(teams, "billing")
    teams.run("up", "--allow-data-loss").expect(0, "pods of one tenant can reach those of others")
    assert "shop" in reached(teams, "billing")
    assert set(teams.on_all(LEFTOVERS, teams.nodes).values()) == {""}
    assert "kube-router" not in teams.kubectl("get clusterrolebindings --output=yaml")
    teams.run("status").expect(7, "tenants-not-isolated", "policies-not-enforced")
