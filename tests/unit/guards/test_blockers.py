"""What blocks the eviction of pods, and what does not."""

import pytest

from kbootstrap.errors import CheckFailed
from kbootstrap.guards.blockers import (
    NO_LOSSES,
    AllowedLosses,
    Workload,
    budget_blockers,
    data_loss_blockers,
    read_workload,
    transient_blockers,
)
from kbootstrap.kube.requests import ApiResponse
from tests.support.fakes import FakeConnection
from tests.support.guards.workload import (
    AVAILABLE,
    CUT_OFF,
    METRICS,
    NO_WEBHOOKS,
    OTHERS,
    Object,
    Responses,
    admission,
    api,
    budget,
    expect_workload,
    pod,
    webhook,
)
from tests.support.responses import NO_RESPONSE


def workload(
    pods: str,
    budgets: tuple[Object, ...] = (),
    webhooks: Responses = NO_WEBHOOKS,
    services: ApiResponse = AVAILABLE,
    nodes=("w1",),
) -> Workload:
    host = FakeConnection()
    expect_workload(host, pods, budgets, webhooks, services)
    return read_workload(host, nodes)


def lost(pods: str, allowed: AllowedLosses = NO_LOSSES) -> list[str]:
    return [problem.message for problem in data_loss_blockers(workload(pods), {"w1"}, allowed)]


def blocked(found: Workload, *batches: set[str]) -> list[str]:
    wanted = batches or ({"w1"},)
    return [
        problem.message
        for problem in (*budget_blockers(found, set().union(*wanted)), *transient_blockers(found, wanted))
    ]


ALWAYS = {"unhealthyPodEvictionPolicy": "AlwaysAllow"}
BARE = pod("alone", kind="")
SCRATCH = pod("web-1", empty_dirs="cache tmp")


def test_each_loss_is_reported_with_its_flag() -> None:
    found = list(data_loss_blockers(workload(BARE + SCRATCH + pod("db-1")), {"w1"}, NO_LOSSES))
    assert [problem.message for problem in found] == [
        "default/alone on w1 has no controller and would not be recreated",
        "default/web-1 on w1 has data in an emptyDir (cache tmp) that would be lost",
    ]
    assert ["--force" in str(found[0].hint), "--delete-emptydir-data" in str(found[1].hint)] == [True, True]


def test_each_flag_allows_its_own_loss() -> None:
    pods = BARE + SCRATCH
    assert len(lost(pods, AllowedLosses(force=True))) == 1
    assert len(lost(pods, AllowedLosses(delete_emptydir_data=True))) == 1
    assert lost(pods, AllowedLosses(force=True, delete_emptydir_data=True)) == []


def test_a_pod_without_a_controller_and_with_data_needs_both() -> None:
    pods = pod("alone", kind="", empty_dirs="data")
    assert len(lost(pods)) == 2
    assert len(lost(pods, AllowedLosses(force=True))) == 1


@pytest.mark.parametrize(
    "pods",
    [
        pod("web-1", node="w2", empty_dirs="cache"),
        pod("proxy-1", kind="DaemonSet", empty_dirs="run"),
        pod("etcd-w1", kind="Node", empty_dirs="data"),  # a mirror pod
        pod("job-1", kind="", phase="Succeeded", empty_dirs="data"),
        pod("job-1", kind="Job", phase="Failed", empty_dirs="data"),
        pod("web-1", deleted="2026-11-21T06:54:36Z", empty_dirs="cache"),
        pod("metrics-server-1", namespace="kube-system", empty_dirs="tmp-dir"),
        pod("alone", kind="", labels={"app.kubernetes.io/managed-by": "kbootstrap"}),
        pod("coredns-1", namespace="kube-system"),
    ],
)
def test_pods_whose_eviction_loses_nothing(pods: str) -> None:
    assert lost(pods) == []


@pytest.mark.parametrize(
    ("pods", "budgets", "expected"),
    [
        (pod("web-1"), [budget("web", "web", 0)], True),
        (pod("web-1"), [budget("web", "web", 1)], False),
        (pod("web-1"), [budget("web", "db", 0)], False),
        (pod("web-1", node="w2"), [budget("web", "web", 0)], False),
        (pod("web-1", phase="Pending", ready=False), [budget("web", "web", 0)], False),
        (pod("web-1", ready=False), [budget("web", "web", 0)], False),  # exactly the required number of pods is healthy
        (pod("web-1", ready=False), [budget("web", "web", 0, healthy=1)], True),
        (
            pod("web-1", ready=False),
            [budget("web", "web", 0, healthy=1, **ALWAYS)],
            False,
        ),
        (pod("web-1"), [budget("web", "web", 1), budget("all", "web", 1)], True),  # the API evicts none of these
    ],
)
def test_budgets(pods: str, budgets: list[Object], expected: bool) -> None:
    assert bool(blocked(workload(pods, tuple(budgets)))) == expected


def test_only_a_budget_with_starting_pods_is_a_transient_blocker() -> None:
    pods = pod("web-1")
    assert len(budget_blockers(workload(pods, (budget("web", "web", 0),)), {"w1"})) == 1
    starting = workload(pods, (budget("web", "web", 0, healthy=1),))
    assert budget_blockers(starting, {"w1"}) == []
    [transient] = transient_blockers(starting, [{"w1"}])
    assert "unready pods" in (transient.hint or "")


def test_a_budget_is_named() -> None:
    [message] = blocked(workload(pod("web-1"), (budget("web", "web", 0),)))
    assert message == "PodDisruptionBudget default/web needs 2 healthy pods and has 2: it allows no evictions"


HOOK = pod("hook-1", namespace="guard")
STARTING = pod("hook-2", namespace="guard", node="w2", ready=False)


@pytest.mark.parametrize(
    ("pods", "webhooks", "expected"),
    [
        (HOOK, admission(webhook()), "all its pods are on w1"),
        (HOOK, admission(webhook(["*"])), "all its pods are on w1"),
        (pod("web-1"), admission(webhook()), "no pod serves it"),
        (pod("web-1"), admission(webhook(), service=False), "no pod serves it"),
        (pod("web-1"), admission(webhook(namespaceSelector=OTHERS)), "no pod serves it"),
        (HOOK + pod("hook-2", namespace="guard", node="w2"), admission(webhook()), ""),
        (
            HOOK + pod("hook-2", namespace="guard", node="w2", ready=False),
            admission(webhook()),
            "all its pods are on w1",
        ),
        (HOOK + pod("web-1"), admission(webhook(namespaceSelector=OTHERS)), ""),  # its own pods are recreated elsewhere
        (HOOK, admission(webhook(objectSelector={"matchLabels": {"app": "web"}})), ""),
        (HOOK, admission(webhook(failurePolicy="Ignore")), ""),
        (HOOK, admission(webhook(["certificates"])), ""),
        (HOOK, admission(webhook(["pods/exec"])), ""),
        (HOOK, admission(webhook(matchConditions=[{"name": "some", "expression": "false"}])), ""),
        (HOOK, admission(webhook(clientConfig={"url": "https://guard.example/"})), ""),
        (HOOK, admission(), ""),
    ],
)
def test_webhooks_that_would_have_no_backend(pods: str, webhooks: Responses, expected: str) -> None:
    message = "\n".join(blocked(workload(pods, webhooks=webhooks)))
    assert (expected in message) if expected else message == ""


def test_nodes_of_a_batch_are_checked_together() -> None:
    found = workload(
        HOOK + pod("hook-2", namespace="guard", node="w2"), webhooks=admission(webhook()), nodes=("w1", "w2")
    )
    assert blocked(found, {"w1"}, {"w2"}) == []
    assert "all its pods are on w1, w2" in blocked(found, {"w1", "w2"})[0]


def test_an_unavailable_apiservice_is_reported() -> None:
    [message] = blocked(workload(pod("web-1"), services=api(METRICS)))
    assert message == "APIService v1beta1.metrics.k8s.io is not available: no endpoints"


@pytest.mark.parametrize("answer", [[NO_RESPONSE], [admission()[0], CUT_OFF], [*admission(webhook())[:-1], CUT_OFF]])
def test_an_incomplete_response_does_not_permit_a_drain(answer: Responses) -> None:
    with pytest.raises(CheckFailed, match="unknown whether they can be evicted"):
        workload(pod("web-1"), webhooks=answer)


def test_only_the_pods_of_the_nodes_and_of_webhooks_are_read(fake_api) -> None:
    elsewhere = pod("web-2", node="w2") + pod("db-1", node="w2", namespace="guard")
    workload(pod("web-1") + STARTING + elsewhere, webhooks=admission(webhook()))
    assert fake_api.sent == {"web-1", "hook-2"}
