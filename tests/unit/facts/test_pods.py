"""Pods and their disruption budgets."""

import json
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.facts.kubernetes.budgets import DisruptionBudget, DisruptionBudgets, selects
from kbootstrap.facts.kubernetes.pods import PodState, PodStates
from kbootstrap.guards.pods import Baseline
from kbootstrap.kube.requests import ApiResponse
from tests.support.guards.workload import CUT_OFF, parsed
from tests.support.guards.workload import pod as line
from tests.support.responses import NO_RESPONSE, listing, ok, printed

LINES = (
    line("alone", kind="", phase="Pending", ready=False, labels={}),
    line("done", kind="", phase="Succeeded", ready=False),
    line("web-5d8f-pppp9", owner="web-5d8f", node="", phase="Pending", ready=False),
    line(
        "web-5d8f-x2x4z",
        owner="web-5d8f",
        ready=False,
        waiting="CrashLoopBackOff ImagePullBackOff",
        labels={"app": "web", "example.com/tier": "front"},
    ),
    line("proxy-abcde", namespace="kube-system", kind="DaemonSet", deleted="2026-11-21T06:54:36Z"),
)
ITEMS = [json.loads(text) for text in LINES]
PODS = (listing(*ITEMS), listing(ITEMS[0]))
FACT = PodStates(("/one", "/other?labelSelector=app"))
BUDGETS = {
    "apiVersion": "v1",
    "items": [
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"generation": 1, "name": "unselected", "namespace": "default"},
            "spec": {"maxUnavailable": 1},
            "status": {"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0},
        },
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"generation": 1, "name": "web", "namespace": "default"},
            "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}},
            "status": {
                "currentHealthy": 1,
                "desiredHealthy": 2,
                "disruptionsAllowed": 0,
                "expectedPods": 2,
                "observedGeneration": 1,
            },
        },
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"generation": 1, "name": "expressions", "namespace": "kube-system"},
            "spec": {
                "maxUnavailable": 1,
                "selector": {
                    "matchExpressions": [
                        {"key": "app", "operator": "In", "values": ["a", "b"]},
                        {"key": "x", "operator": "DoesNotExist"},
                    ]
                },
            },
        },
    ],
    "kind": "List",
    "metadata": {"resourceVersion": ""},
}


def pods() -> dict[str, PodState]:
    found = FACT.value(PODS)
    assert found is not None
    return {pod.name: pod for pod in found}


def pod(owner: str, *, ready: bool = True, namespace: str = "default", phase: str = "Running") -> PodState:
    return PodState(namespace, "any", owner, "w1", phase, terminating=False, ready=ready, waiting="", labels={})


def test_pods() -> None:
    found = pods()
    assert found["alone"] == PodState("default", "alone", "Pod alone", "w1", "Pending", False, False, "", {})
    crashing = found["web-5d8f-x2x4z"]
    assert (crashing.owner, crashing.node, crashing.waiting) == (
        "ReplicaSet web-5d8f",
        "w1",
        "CrashLoopBackOff ImagePullBackOff",
    )
    assert crashing.labels == {"app": "web", "example.com/tier": "front"}
    assert found["proxy-abcde"].terminating
    assert found["proxy-abcde"].ready


def test_unhealthy_pods_and_their_reasons() -> None:
    assert {name: pod.description for name, pod in pods().items() if pod.unhealthy} == {
        "alone": "default/alone (Pending on w1)",
        "web-5d8f-pppp9": "default/web-5d8f-pppp9 (Pending)",
        "web-5d8f-x2x4z": "default/web-5d8f-x2x4z (CrashLoopBackOff ImagePullBackOff on w1)",
    }


@pytest.mark.parametrize(
    "output",
    [b"", printed(), printed(PODS[0]), printed(PODS[0], CUT_OFF), printed(*PODS)[:80]],
    ids=["no output", "no response", "one response", "cut-off response", "cut-off output"],
)
def test_no_response_differs_from_no_pods(output: bytes) -> None:
    assert parsed(FACT, output) is None


def test_a_cluster_without_pods() -> None:
    assert FACT.value([listing(), listing()]) == ()


def test_a_pod_that_two_queries_list_counts_once() -> None:
    assert len(FACT.value(PODS)) == len(ITEMS)


def test_only_the_first_query_is_a_consistent_read() -> None:
    assert [request.path for request in FACT.requests] == ["/one", "/other?labelSelector=app&resourceVersion=0"]


def newly_unhealthy(before, now):
    return Baseline.of("run", (), before).newly_unhealthy(now)


def test_a_pod_that_moves_may_change_its_name() -> None:
    assert newly_unhealthy([pod("ReplicaSet a", ready=False)], [pod("ReplicaSet a", ready=False)]) == []


def test_an_additional_unhealthy_pod_is_reported() -> None:
    before, now = [pod("ReplicaSet a", ready=False)], [pod("ReplicaSet a", ready=False)] * 2
    assert newly_unhealthy(before, now) == now
    assert newly_unhealthy(now, before) == []


def test_owners_are_scoped_by_namespace() -> None:
    worse = pod("ReplicaSet a", ready=False, namespace="other")
    before = [pod("ReplicaSet a", ready=False), pod("ReplicaSet a", namespace="other")]
    assert newly_unhealthy(before, [worse]) == [worse]


def test_pods_of_new_owners_are_ignored() -> None:
    """`up` itself makes those of CoreDNS while a host's containerd restarts; they may need a node that comes later."""
    assert newly_unhealthy([pod("ReplicaSet a")], [pod("ReplicaSet a"), pod("ReplicaSet b", ready=False)]) == []


def test_completed_and_terminating_pods_are_not_unhealthy() -> None:
    before, now = [pod("Job a"), pod("DaemonSet proxy")], [pod("Job a", ready=False, phase="Succeeded")]
    going = replace(pod("DaemonSet proxy", ready=False), terminating=True)
    assert newly_unhealthy(before, [*now, going]) == []


@given(st.lists(st.sampled_from([pod("ReplicaSet a", ready=False), pod("DaemonSet b"), pod("Pod c", ready=False)])))
def test_unchanged_pods_are_not_newly_unhealthy(some: list[PodState]) -> None:
    assert newly_unhealthy(some, some) == []
    worse = newly_unhealthy([replace(each, ready=True) for each in some], some)
    assert sorted(worse, key=str) == sorted((each for each in some if each.unhealthy), key=str)


def budgets() -> dict[str, DisruptionBudget]:
    return {budget.name: budget for budget in DisruptionBudgets().value([ok(BUDGETS)])}


def test_budgets() -> None:
    web = budgets()["web"]
    assert (web.namespace, web.healthy, web.desired, web.allowed) == ("default", 1, 2, 0)
    assert web.description == "default/web needs 2 healthy pods and has 1"
    assert budgets()["expressions"].allowed == 0  # the controller has not set a status yet


def test_which_evictions_a_budget_blocks() -> None:
    found = pods()
    covered = {name: [pod for pod in found if budget.covers(found[pod])] for name, budget in budgets().items()}
    assert covered == {"unselected": [], "web": ["web-5d8f-pppp9", "web-5d8f-x2x4z"], "expressions": []}


@pytest.mark.parametrize("response", [NO_RESPONSE, ApiResponse(200), CUT_OFF])
def test_no_response_differs_from_no_budgets(response: ApiResponse) -> None:
    assert parsed(DisruptionBudgets(), printed(response)) is None


def rule(operator: str, *values: str) -> dict[str, object]:
    return {"matchExpressions": [{"key": "app", "operator": operator, **({"values": [*values]} if values else {})}]}


@pytest.mark.parametrize(
    ("selector", "web", "unlabelled"),
    [
        ({}, True, True),
        (None, False, False),
        ({"matchLabels": {"app": "web"}}, True, False),
        ({"matchLabels": {"app": "db"}}, False, False),
        ({"matchLabels": {"app": "web", "tier": "front"}}, False, False),
        (rule("In", "web", "db"), True, False),
        (rule("In", "db"), False, False),
        (rule("NotIn", "web"), False, True),
        (rule("NotIn", "db"), True, True),
        (rule("Exists"), True, False),
        (rule("DoesNotExist"), False, True),
        ({"matchLabels": {"app": "web"}, **rule("NotIn", "web")}, False, False),
    ],
)
def test_selectors(selector: dict[str, object] | None, web: bool, unlabelled: bool) -> None:
    assert (selects(selector, {"app": "web"}), selects(selector, {})) == (web, unlabelled)
