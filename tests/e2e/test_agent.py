"""The data path does not depend on the agent, and pods do not depend on the VIP."""

import json
import time

import pytest

from kbootstrap.components.control_plane import authorization
from kbootstrap.components.endpoint import fitness, keepalived, nginx
from kbootstrap.components.monitoring.watchdog import AGENT_UNITS
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.waiting import wait_until, wait_until_healthy

SIGNAL = f"for unit in {' '.join(AGENT_UNITS)}; do systemctl kill --signal={{}} $unit || :; done"


@pytest.fixture(scope="module")
def testbed(drills_journey):
    return drills_journey


def vip_probe(testbed):
    ca = testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt")
    return probing(Probe(str(testbed.spec.subnet[100]), 6443, ca, interval=0.2, timeout=5))


def findings(testbed, code):
    status = json.loads(testbed.run("status", "--json").out)
    return {
        (one["where"], one["what"].split()[0])
        for one in status["problems"] + status["weak_points"]
        if one["code"] == code
    }


def test_frozen_agents_are_named_and_restarted_and_their_verdicts_end(testbed):
    [holder] = vip_holders(testbed)
    standby = next(host for host in testbed.control_planes if host != holder)
    with vip_probe(testbed) as probe:
        testbed.on_all(SIGNAL.format("STOP"))
        testbed.ssh(standby, f"echo 1 >{fitness.DIRECTORY}/others_answer")
        frozen = findings(testbed, "unit-hung")
        assert {host for host, _ in frozen} == set(testbed.nodes)
        wait_until_healthy(testbed)
        assert findings(testbed, "unit-restarted") >= frozen
    assert (probe.failures(), vip_holders(testbed)) == ([], [holder])


def test_without_python_the_vip_serves_moves_and_survives_reboots(testbed):
    [holder] = vip_holders(testbed)
    try:
        with vip_probe(testbed) as probe:
            for hosts in ([holder], [host for host in testbed.nodes if host != holder]):
                testbed.on_all(f"mv /usr/bin/python3 /usr/bin/python3.away; {SIGNAL.format('KILL')}", hosts)
                assert {host for host, _ in findings(testbed, "python-unusable")} == {holder, *hosts}
            testbed.ssh(holder, f"systemctl reload {nginx.UNIT}")
        assert (probe.failures(), vip_holders(testbed)) == ([], [holder])
        testbed.ssh(holder, f"systemctl stop {nginx.UNIT}")
        wait_until(lambda: vip_holders(testbed) not in ([], [holder]), seconds=5, what="the VIP moves")
        with testbed.without_power("cp1"), testbed.without_power("cp2"), testbed.without_power("cp3"):
            pass
        ready = f"curl --silent --insecure --max-time 3 https://{testbed.spec.subnet[100]}:6443/readyz"
        wait_until(lambda: testbed.ssh("w1", ready, check=False) == "ok", seconds=120, what="the VIP serves")
    finally:
        testbed.on_all("mv /usr/bin/python3.away /usr/bin/python3 || :")
    wait_until_healthy(testbed, seconds=180)


def test_a_frozen_worker_of_the_webhook_is_restarted_and_named(testbed):
    testbed.ssh("cp2", f"pkill -STOP --uid {authorization.USER} nginx")
    restarted = ("cp2", authorization.UNIT.removesuffix(".service"))
    wait_until(lambda: restarted in findings(testbed, "unit-restarted"), seconds=40, what="it is restarted")


def test_an_outage_of_the_vip_marks_no_node_not_ready(testbed):
    transitions = """get nodes --output=jsonpath='{..conditions[?(@.type=="Ready")].lastTransitionTime}'"""
    before = testbed.kubectl(transitions)
    testbed.on_all(f"systemctl stop {keepalived.UNIT}", testbed.control_planes)
    time.sleep(25)
    testbed.on_all(f"systemctl start {keepalived.UNIT}", testbed.control_planes)
    wait_until_healthy(testbed)
    time.sleep(25)  # the grace period of the new leader
    assert testbed.kubectl(transitions) == before
