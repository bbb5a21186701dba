"""The fast failover timing, unscaled: it takes no live node or pod out of service, and it can be changed both ways."""

import os
import time

import pytest

from tests.e2e.conftest import wait_until

STALLS = [int(seconds) for seconds in os.environ.get("STALLS", "").split()] or (*range(3, 16), 20, 30)
GRACE_SECONDS = 18
_READY_SINCE = '{range .items[*]}{.metadata.name}={.status.conditions[?(@.type=="Ready")].lastTransitionTime} {end}'


def ready_since(bed, kinds="nodes,pods"):
    return bed.kubectl(f"--namespace=kube-system get {kinds} --output=jsonpath='{_READY_SINCE}'").split()


def test_the_timing_changes_both_ways_and_stays_without_its_key(plain):
    before = ready_since(plain, "nodes")
    for timing in ("upstream", "fast"):
        plain.write({"failover": {"timing": timing}})
        plain.run("up").expect()
        found = (
            f"grace-period={GRACE_SECONDS}s" in plain.ssh("cp2", "systemctl cat kube-controller-manager"),
            "coredns-local" in plain.kubectl("--namespace=kube-system get daemonsets"),
            plain.ssh("w1", "systemctl is-active kube-service-watch", check=False) == "active",
        )
        assert {*found} == {timing == "fast"}
        plain.write({})
        assert ("timing: fast" in plain.run("plan").expect().text) == (timing == "upstream")
    assert ready_since(plain, "nodes") == before


@pytest.mark.parametrize("seconds", STALLS)
def test_a_stall_of_all_etcd_members_makes_no_node_or_pod_unready(plain, seconds):
    def renewed():
        get = "kubectl -n kube-system get lease kube-controller-manager --output=jsonpath={.spec.renewTime}"
        return plain.ssh("cp1", get, check=False)

    before, signal = ready_since(plain), "systemctl kill --kill-who=main etcd --signal"
    plain.on_all(f"{signal}=STOP; sleep {seconds}; {signal}=CONT", plain.control_planes)
    last = renewed()
    wait_until(lambda: renewed() not in ("", last), seconds=90, what="a controller-manager leads")
    time.sleep(GRACE_SECONDS + 2)
    assert ready_since(plain) == before
