"""After work on a host, no more pods are unhealthy than before, or the run reports them."""

import re
from dataclasses import replace

import pytest

from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.guards.pods import no_new_failures
from kbootstrap.model.sections.settings import Timeouts
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BROKEN, Stage
from tests.support.guards.workload import expect_workload, pod

WEB = {"owner": "web", "labels": {"pod-template-hash": "5d8f"}}
HEALTHY, OTHER = pod("web-1", **WEB), pod("db-1", owner="db", ready=False, waiting="ImagePullBackOff")
MOVED = pod("web-2", **WEB, node="w2", ready=False, waiting="CrashLoopBackOff")
BACK = pod("web-2", **WEB, node="w2")
NO_RESPONSE = None
SHUT_DOWN = {"phase": "Failed", "ready": False, "reason": "NodeShutdown"}
REJECTED = pod("web-3", **WEB, **SHUT_DOWN)
DNS = {"kind": "DaemonSet", "owner": "dns"}
JOB = {"kind": "Job", "owner": "job"}


pytestmark = pytest.mark.usefixtures("clock")


def stage(*answers: str | None) -> Stage:
    """Set up the API's pod lists for successive queries. The last one repeats."""
    found = Stage(replace(TOPOLOGIES["vip"]))
    found.hosts["cp1"].expect(re.compile(".* delete pod .*"))
    evictable = bool(re.search("ReplicaSet|Job", answers[0] or ""))  # these lead to a second query, for replicas
    for answer in (*answers[:evictable], *answers):
        expect_workload(found.hosts["cp1"], answer)
    return found


def query_count(found: Stage) -> int:
    return sum(" delete pod " not in command for command in found.hosts["cp1"].commands)


@pytest.mark.parametrize(
    ("answers", "times"),
    [
        (["", ""], 2),
        ([HEALTHY, HEALTHY], 2),
        ([HEALTHY, ""], 2),  # deleted by a user during the work
        ([HEALTHY + OTHER, HEALTHY + OTHER], 2),  # pods that were already unhealthy are ignored
        ([HEALTHY, MOVED, MOVED, BACK], 4),
        ([HEALTHY, REJECTED, REJECTED + MOVED, REJECTED + BACK], 4),
        ([HEALTHY + BACK + REJECTED, BACK + REJECTED], 2),  # scaled down
        ([pod("a", **DNS), pod("a", **DNS, **SHUT_DOWN) + pod("b", **DNS, **SHUT_DOWN) + pod("c", **DNS)], 2),
        ([pod("a", **JOB), pod("a", **JOB, **SHUT_DOWN) + pod("b", **JOB, phase="Succeeded", ready=False)], 2),
        ([HEALTHY, NO_RESPONSE, NO_RESPONSE, HEALTHY], 4),  # an apiserver that is shutting down
    ],
)
def test_it_waits_until_no_pod_is_newly_unhealthy(answers: list[str | None], times: int) -> None:
    found = stage(*answers)
    with no_new_failures(found.ctx("w1")):
        before = query_count(found)
    assert query_count(found) - before == times - 1


def test_it_names_the_newly_unhealthy_pods() -> None:
    found = stage(HEALTHY + OTHER, MOVED + OTHER)
    with pytest.raises(CheckFailed) as caught, no_new_failures(found.ctx("w1")):
        pass
    assert caught.value.host == "w1"
    assert caught.value.output == "default/web-2 (CrashLoopBackOff on w2)"
    assert "kubectl describe pod" in (caught.value.hint or "")
    assert query_count(found) > 2


@pytest.mark.parametrize(
    ("before", "after", "named"),
    [
        (HEALTHY + BACK, REJECTED + BACK, "web-3 (NodeShutdown on w1)"),
        (HEALTHY + REJECTED, MOVED, "web-2 (CrashLoopBackOff on w2)"),
        (HEALTHY, pod("web-1", **WEB, phase="Succeeded", ready=False), "web-1 (Succeeded on w1)"),
        (pod("a", kind=""), pod("a", kind="", **SHUT_DOWN), "a (NodeShutdown on w1)"),
        (pod("a", **DNS), pod("a", **DNS, **SHUT_DOWN | {"reason": "Evicted"}), "a (Evicted on w1)"),
    ],
    ids=["not replaced", "after an old failure", "exit code 0", "no controller", "not the shutdown"],
)
def test_a_workload_that_does_not_come_back_stops_the_run(before, after, named) -> None:
    with pytest.raises(CheckFailed) as caught, no_new_failures(stage(before, after).ctx("w1")):
        pass
    assert caught.value.output == f"default/{named}"


def test_a_daemonset_does_not_wait_for_its_backoff() -> None:
    found = stage(pod("a", **DNS), pod("b", **DNS, **SHUT_DOWN), pod("c", **DNS))
    with no_new_failures(found.ctx("w1")):
        pass
    assert sum("--namespace=default delete pod b " in command for command in found.hosts["cp1"].commands) == 1


def test_a_deleted_pod_must_be_replaced_also_for_the_next_run() -> None:
    ctx = stage(pod("a", **DNS), pod("b", **DNS, **SHUT_DOWN), "").ctx("w1")
    for run in ("first", "resumed"):
        ctx.memory["rollout"] = run
        with pytest.raises(CheckFailed) as caught, no_new_failures(replace(ctx, run=run)):
            pass
        assert caught.value.output == "default/b (NodeShutdown on w1)"


def test_the_gate_that_an_earlier_release_left_open_passes() -> None:
    ctx = stage(REJECTED + BACK).ctx("w1")
    ctx.memory["rollout"] = ctx.run
    ctx.memory["baseline/w1"] = '{"run":"old","queries":["/api/v1/pods"],"unhealthy":{"default/ReplicaSet web":0}}'
    with no_new_failures(ctx):
        pass
    assert "baseline/w1" not in ctx.memory


def test_an_api_that_stays_unreachable_is_a_failure() -> None:
    found = stage(HEALTHY, NO_RESPONSE)
    with pytest.raises(CheckFailed) as caught, no_new_failures(found.ctx("w1")):
        pass
    assert caught.value.output == "cannot list pods from the API"


def test_the_check_is_skipped_without_an_initial_pod_list() -> None:
    found = stage(NO_RESPONSE, MOVED)
    with no_new_failures(found.ctx("w1")):
        pass
    assert query_count(found) == 1
    assert len(found.notes) == 1


def test_work_that_fails_is_not_waited_for() -> None:
    found = stage(HEALTHY, MOVED)
    with pytest.raises(CommandFailed, match="could not restart it"), no_new_failures(found.ctx("w1")):
        raise BROKEN
    assert query_count(found) == 2


def test_the_timeout_is_scaled() -> None:
    found = stage(HEALTHY, MOVED)
    found.cluster = replace(
        found.cluster, settings=found.cluster.settings.model_copy(update={"timeouts": Timeouts(scale=0.1)})
    )
    with pytest.raises(CheckFailed, match="after 18 s"), no_new_failures(found.ctx("w1")):
        pass


def test_only_the_owners_of_the_nodes_pods_are_watched(fake_api) -> None:
    elsewhere = (
        pod("shop-1", node="w2", labels={"pod-template-hash": "other"})
        + pod("agent-2", kind="DaemonSet", node="w2", labels={"pod-template-generation": "1"})
        + pod("queue-0", kind="StatefulSet", node="w2", namespace="other")
    )
    here = HEALTHY + pod("db-0", kind="StatefulSet") + pod("agent-1", kind="DaemonSet")
    found = stage(here + elsewhere, BACK + pod("db-0", kind="StatefulSet", node="w2", ready=False) + elsewhere)
    with pytest.raises(CheckFailed) as caught, no_new_failures(found.ctx("w1")):
        pass
    assert caught.value.output == "default/db-0 (Running on w2)"
    assert fake_api.sent == {"web-1", "web-2", "db-0", "agent-1"}
