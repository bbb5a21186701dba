"""The fast failover timing, unscaled: it takes no live node or pod out of service, and it can be changed both ways."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, report, require_unnoticed
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until

STALLS = [int(seconds) for seconds in os.environ.get("STALLS", "").split()] or (*range(3, 16), 20, 30)
GRACE_SECONDS = 18
_WATCHED = "--all-namespaces --selector='app notin (application,client),app.kubernetes.io/part-of!=local-path'"
"""Not the pods of probes, nor local-path's: that is in no Service, and its own readiness probe queries the API."""
_SINCE = '{.status.conditions[?(@.type=="Ready")].lastTransitionTime}'
_READY_SINCE = "{range .items[*]}{.metadata.name}/{.metadata.uid}=" + _SINCE + "={.metadata.deletionTimestamp} {end}"


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Testbed:
    return drills_journey


def ready_since(testbed: Testbed) -> dict[str, str]:
    text = testbed.kubectl(f"get nodes,pods {_WATCHED} --output=jsonpath='{_READY_SINCE}'")
    return {name: since for name, since, deleted in (entry.split("=") for entry in text.split()) if not deleted}


@contextmanager
def staying_ready(testbed: Testbed, *, replaces_pods: bool = False) -> Iterator[None]:
    """Assert that the Ready condition of no node or pod changes in the block."""
    testbed.kubectl(f"wait pods {_WATCHED} --for=condition=Ready")
    before = ready_since(testbed)
    yield
    after = ready_since(testbed)
    kept = before.keys() & after.keys() if replaces_pods else before.keys() | after.keys()
    assert len(kept) > len(testbed.nodes)
    assert [name for name in kept if before.get(name) != after.get(name)] == []


@pytest.mark.variant("rollout")
def test_the_timing_changes_both_ways_and_stays_without_its_key(testbed: Testbed) -> None:
    with staying_ready(testbed, replaces_pods=True):
        for timing in ("upstream", "fast"):
            testbed.write({"failover": {"timing": timing}})
            testbed.run("up").expect()
            found = (
                f"grace-period={GRACE_SECONDS}s" in testbed.ssh("cp2", "systemctl cat kube-controller-manager"),
                "coredns-local" in testbed.kubectl("--namespace=kube-system get daemonsets"),
                testbed.ssh("w1", "systemctl is-active kube-service-watch", check=False) == "active",
            )
            assert {*found} == {timing == "fast"}
            testbed.write({})
            assert ("timing: fast" in testbed.run("plan").expect().text) == (timing == "upstream")


@pytest.mark.variant("stall", draw=2)
@pytest.mark.parametrize("seconds", STALLS)
def test_a_stall_of_all_etcd_members_makes_no_node_or_pod_unready(testbed: Testbed, seconds: int) -> None:
    def renewed() -> str:
        get = "kubectl -n kube-system get lease kube-controller-manager --output=jsonpath={.spec.renewTime}"
        return testbed.ssh("cp1", get, check=False)

    signal = "systemctl kill --kill-who=main etcd --signal"
    with staying_ready(testbed):
        testbed.on_all(f"{signal}=STOP; sleep {seconds}; {signal}=CONT", testbed.control_planes)
        last = renewed()
        wait_until(lambda: renewed() not in ("", last), seconds=90, what="a controller-manager leads")
        time.sleep(GRACE_SECONDS + 2)


@pytest.mark.variant("rollout")
def test_a_rotation_makes_no_node_or_pod_unready(testbed: Testbed) -> None:
    with staying_ready(testbed, replaces_pods=True):
        testbed.note(testbed.run("rotate", "all", "--yes", timeout=1800).expect().timing)


def test_an_upgrade_makes_no_node_or_pod_unready(testbed: Testbed) -> None:
    with staying_ready(testbed, replaces_pods=True):
        done = testbed.run("upgrade", "--to", NEWER, *PROBES, "--no-verify", "--report", "timing.html").expect()
    require_unnoticed(report(testbed, done, "timing"))
