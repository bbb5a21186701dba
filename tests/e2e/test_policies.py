"""Network policies work with flannel: teams cannot reach each other's pods until the add-on is removed."""

from collections.abc import Iterator

import pytest

from tests.support.e2e.policies import AGNHOST, HOLDS_SECONDS
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

TENANTS = {"shop": {"namespaces": ["shop", "shop-test"]}, "billing": {"namespaces": ["billing"]}}
NAMESPACES = ("shop", "shop-test", "billing", "default")
RULES = "iptables-save | grep -c -e KUBE-ROUTER -e KUBE-POD-FW; ipset list -name | grep -c KUBE-SRC; true"


@pytest.fixture
def teams(addons_journey: Testbed) -> Iterator[Testbed]:
    """A pod in each namespace that serves and can send requests."""
    testbed = addons_journey
    testbed.write({"addons": {"network-policies": {}}, "tenants": TENANTS})
    try:
        assert "can reach those of others" not in testbed.run("up").expect().text
        testbed.run("verify").expect(0, "tests passed")
        for namespace in NAMESPACES:
            testbed.kubectl(f"-n {namespace} run web --image={AGNHOST} --image-pull-policy=Never -- netexec")
        for namespace in NAMESPACES:
            testbed.kubectl(f"-n {namespace} wait --for=condition=Ready pod/web --timeout=9s")
        yield testbed
    finally:
        testbed.write({})
        testbed.run("up").expect()
        testbed.kubectl("delete pod web --ignore-not-found --grace-period=1")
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
    teams.run("status").expect(0, "network-policies: 5 of 5 nodes have it")
    taken = teams.on_all("ps -C kube-router -o cputimes=,rss=", teams.nodes)
    teams.note(f"kube-router: {', '.join(f'{name} {usage} (s, KiB)' for name, usage in taken.items())}")
    teams.require_converged()

    teams.write({"tenants": TENANTS})
    assert "remove network policy rules" in teams.plan()["w1"]
    teams.run("up").expect(0, "pods of one tenant can reach those of others")
    assert reached(teams, "billing") == [*NAMESPACES, "dns"]
    assert set(teams.on_all(RULES, teams.nodes).values()) == {"0\n0"}
    assert "kube-router" not in teams.kubectl("get clusterrolebindings --output=yaml")
