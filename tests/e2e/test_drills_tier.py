"""Drills with the VIP on load balancers: each passes, each can fail, and none starts if failover is impossible."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.applications import NAMES, deploy, external_ca, in_inventory, renew
from tests.support.e2e.drilling import (
    NO_CHECKS,
    REFUSED,
    SLOW_ADVERTS,
    changed,
    drilled,
    require_failed,
    require_passed,
    wait_healthy_except_drift,
)
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

BALANCERS = ["lb1", "lb2"]
KEEPALIVED = "/etc/kbootstrap/keepalived.conf"
ALIVE = "/opt/kbootstrap/libexec/endpoint-alive"
UNIT = "kube-endpoint-keepalived"

OF_THE_HOLDER = [
    "vip-handover",
    "keepalived-stop",
    "nginx-stop",
    "edge-stop",
    "partition",
    "partition-inbound",
    "partition-outbound",
    "vip-holder-power-off",
]


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    lab = standard(
        name=f"{PREFIX}tier", subnet=IPv4Network("198.18.56.0/24"), control_planes=3, workers=1, load_balancers=2
    )
    testbed = testbeds(lab, {"applications": in_inventory(), **DEFAULT_TIMEOUTS})
    renew(testbed.directory, external_ca())
    testbed.run("up").expect(0, "is ready")
    deploy(testbed)
    return testbed


def holder(testbed: Testbed) -> str:
    """The load balancer that has the VIP."""
    [found] = vip_holders(testbed, BALANCERS)
    return found


def other(testbed: Testbed) -> str:
    return next(name for name in BALANCERS if name != holder(testbed))


@pytest.mark.variant("holder", draw=2)
@pytest.mark.parametrize("name", OF_THE_HOLDER)
def test_the_vip_holder_can_fail(testbed: Testbed, name: str) -> None:
    before = holder(testbed)
    outcome, [result] = drilled(testbed, name)
    assert (result["verdict"], result["problems"]) == ("passed", []), outcome.text[-4000:]
    assert result["hosts"] == [before]
    sent = {probe["name"]: probe["requests"] for probe in result["probes"]}
    assert all(sent[f"edge.{application}"] > 0 for application in NAMES)
    moved = [moment["host"] for moment in result["moments"] if moment["kind"] == "vip moved"]
    assert moved[0] in BALANCERS
    assert moved[0] != before
    assert holder(testbed) in BALANCERS


@pytest.mark.variant("backend")
@pytest.mark.parametrize(
    "name",
    ["apiserver-stop", "apiserver-kill", "etcd-leader-kill", "control-plane-partition", "control-plane-power-off"],
)
def test_a_backend_can_fail(testbed: Testbed, name: str) -> None:
    require_passed(testbed, name)


def test_drills_that_need_lvs_are_refused_with_a_reason(testbed: Testbed) -> None:
    listed = json.loads(testbed.run("drill", "list", "--json").expect(0).out)
    impossible = {drill["name"]: drill["impossible"] for drill in listed if drill["impossible"]}
    assert impossible["real-server-kill"] == "no load balancer forwards to the API by LVS"
    assert not set(OF_THE_HOLDER) & set(impossible)
    outcome, [result] = drilled(testbed, "real-server-kill")
    assert (outcome.code, result["verdict"]) == (REFUSED, "refused")


@pytest.mark.variant("obstacle")
def test_a_drill_is_refused_if_no_standby_would_take_the_vip(testbed: Testbed) -> None:
    """The standby runs and `status` is healthy, but its health check would prevent it from taking the VIP."""
    name = other(testbed)
    testbed.ssh(name, f"cp -p {ALIVE} {ALIVE}.kept && sed -i '2i exit 1' {ALIVE}")
    try:
        outcome, [result] = drilled(testbed, "vip-holder-power-off")
        assert (outcome.code, result["verdict"]) == (REFUSED, "refused")
        assert "no other host would take the VIP" in result["problems"][0]
        assert [moment for moment in result["moments"] if moment["kind"] == "fault"] == []
    finally:
        testbed.ssh(name, f"mv {ALIVE}.kept {ALIVE}")


@pytest.mark.variant("obstacle")
def test_a_drill_is_refused_if_a_load_balancer_is_unhealthy(testbed: Testbed) -> None:
    name = other(testbed)
    testbed.ssh(name, f"systemctl stop {UNIT}")
    try:
        _, [result] = drilled(testbed, "vip-handover")
        assert (result["verdict"], result["problems"][0]) == ("refused", "the cluster is degraded")
    finally:
        testbed.ssh(name, f"systemctl start {UNIT}")
        wait_until_healthy(testbed, seconds=60)


@pytest.mark.variant("obstacle")
def test_keepalived_announces_itself_every_ten_seconds(testbed: Testbed) -> None:
    with keepalived(testbed, SLOW_ADVERTS):
        for name, match in (
            ("vip-handover", r"new connections: .* s, and 0.5 s are allowed"),
            ("keepalived-stop", r"requests: .* s, and 1 s are allowed"),
            ("vip-holder-power-off", r"(reads|writes): .* s, and 2 s are allowed"),
        ):
            # After such a long outage all clients reconnect at once; the next drill would find the cluster degraded.
            wait_healthy_except_drift(testbed)
            require_failed(testbed, name, match=match)


@pytest.mark.variant("obstacle")
def test_keepalived_does_not_check_the_proxy(testbed: Testbed) -> None:
    with keepalived(testbed, NO_CHECKS):
        require_failed(testbed, "nginx-stop", match=r"requests: .* s, and 2 s are allowed")
        require_failed(testbed, "edge-stop", match=r"applications by name: .* s, and 2 s are allowed")
        require_failed(testbed, "partition-inbound", match=r"(reads|writes): .*, and 3 s are allowed")


@pytest.mark.variant("obstacle")
def test_the_preferred_host_regains_the_vip_before_a_drill_ends(testbed: Testbed) -> None:
    """Must run last: the inventory change is not reverted."""
    testbed.write({"load_balancer": {"preferred": "lb1"}})
    testbed.run("up").expect(0)
    wait_until(lambda: holder(testbed) == "lb1", seconds=60, what="lb1 has the VIP")
    for name in ("keepalived-stop", "vip-holder-power-off"):
        _, [result] = drilled(testbed, name)
        assert (result["verdict"], result["problems"], result["hosts"]) == ("passed", [], ["lb1"])
        assert holder(testbed) == "lb1"


@contextmanager
def keepalived(testbed: Testbed, expression: str) -> Iterator[None]:
    """Temporarily edit the keepalived configuration on both load balancers."""

    def settled() -> None:
        wait_until_healthy(testbed)

    with changed(testbed, BALANCERS, KEEPALIVED, expression, f"systemctl reload {UNIT}", settled):
        wait_until(lambda: len(vip_holders(testbed, BALANCERS)) == 1, seconds=60, what="one of them has the VIP")
        yield
