"""Draining a node: who owns the cordon, what a failed drain leaves, and which budget it reports."""

import json
import re
import shlex
from collections.abc import Sequence
from dataclasses import replace

import pytest

from kbootstrap.errors import CheckFailed, CommandFailed, Unreachable
from kbootstrap.facts.kubernetes.nodes import CORDONED
from kbootstrap.guards.blockers import AllowedLosses
from kbootstrap.guards.drain import drained
from kbootstrap.model.sections.settings import Timeouts, Upgrades
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BROKEN, RUN, Stage
from tests.support.guards.workload import (
    NO_WEBHOOKS,
    Object,
    Responses,
    admission,
    budget,
    expect_workload,
    pod,
    webhook,
)
from tests.support.responses import failed, ok, printed, request_for

VIP = TOPOLOGIES["vip"]
STATE = request_for("/api/v1/nodes/w1")
DRAIN = ".*kubectl .* drain w1 .*"
PATCH = ".*kubectl .* patch node w1 .*"
BUDGET_ERROR = (
    'error when evicting pods/"web-5d8f-x2x4z" -n "default" (will retry after 5s): '
    "Cannot evict pod as it would violate the pod's disruption budget."
)


pytestmark = pytest.mark.usefixtures("clock")


def node(*, unschedulable: bool = False, by: str = "") -> bytes:
    """Return the response with a Node. `by` is the run that has cordoned it."""
    metadata = {"annotations": {CORDONED: by}} if by else {}
    return printed(ok({"metadata": metadata, "spec": {"unschedulable": True} if unschedulable else {}}))


def stage(
    state: bytes = node(),
    *,
    drain: int = 0,
    says: str = "",
    pods: str = "",
    budgets: Sequence[Object] = (),
    webhooks: Responses = NO_WEBHOOKS,
) -> Stage:
    """Set up a node with this cordon state and this drain result. The API is queried on cp1."""
    found = Stage(VIP)
    expect_workload(found.hosts["cp1"], pods, budgets, webhooks)
    found.hosts["cp1"].expect(STATE, state)
    found.expect(PATCH, on="cp1")
    found.expect(DRAIN, exit_code=drain, stderr=says, on="cp1")
    return found


def patches(of: Stage) -> list[object]:
    """Return the changes to the node, in order."""
    lines = [line for line in of.hosts["cp1"].commands if " patch node " in line]
    words = [word for line in lines for word in shlex.split(line) if word.startswith("--patch=")]
    return [json.loads(word.removeprefix("--patch=")) for word in words]


CORDON = {"metadata": {"annotations": {CORDONED: RUN}}, "spec": {"unschedulable": True}}
UNCORDON = {"metadata": {"annotations": {CORDONED: None}}, "spec": {"unschedulable": None}}


def test_a_node_is_cordoned_drained_and_uncordoned() -> None:
    found = stage()
    with drained(found.ctx("w1")):
        assert patches(found) == [CORDON]
        assert (
            " drain w1 --ignore-daemonsets --delete-emptydir-data --force --timeout=300s"
            in found.hosts["cp1"].commands[-1]
        )
    assert patches(found) == [CORDON, UNCORDON]
    assert list(found.ran) == ["cp1"]


def test_the_api_is_queried_on_another_host() -> None:
    found = Stage(VIP)
    expect_workload(found.hosts["cp2"])
    found.hosts["cp2"].expect(request_for("/api/v1/nodes/cp1"), node())
    found.expect(".*kubectl .* cp1 .*", on="cp2")
    with drained(found.ctx("cp1")):
        pass
    assert list(found.ran) == ["cp2"]


@pytest.mark.parametrize(
    "state",
    [
        node(unschedulable=True, by="20261120-000000-0000"),  # by an interrupted kbootstrap run
        node(by="20261120-000000-0000"),  # by an interrupted run, and uncordoned since
        printed(ok({"metadata": {"annotations": {"other": "annotation"}}, "spec": {}})),
        node(),
    ],
    ids=["cordoned", "uncordoned", "other annotations", "no annotations"],
)
def test_a_cordon_from_an_earlier_run_is_taken_over(state: bytes) -> None:
    found = stage(state)
    with drained(found.ctx("w1")):
        pass
    assert patches(found) == [CORDON, UNCORDON]
    assert found.notes == []


def test_a_users_cordon_stays() -> None:
    found = stage(node(unschedulable=True))
    with drained(found.ctx("w1")):
        pass
    assert patches(found) == []
    assert any(" drain w1 " in line for line in found.hosts["cp1"].commands)
    assert found.notes == ["is already cordoned and stays cordoned"]


def test_work_that_fails_leaves_the_node_cordoned() -> None:
    found = stage()
    with pytest.raises(CommandFailed, match="could not restart it"), drained(found.ctx("w1")):
        raise BROKEN
    assert patches(found) == [CORDON]


def blocked(pods: str, budgets: list[Object], state: bytes = node()) -> tuple[CheckFailed, Stage]:
    """Return the error of a failed drain with these pods and budgets."""
    found = stage(state, drain=1, says=BUDGET_ERROR, pods=pods, budgets=budgets)
    with pytest.raises(CheckFailed) as caught, drained(found.ctx("w1")):
        raise AssertionError("the work was begun")
    return caught.value, found


def test_a_failed_drain_uncordons_and_names_the_budget() -> None:
    failure, found = blocked(pod("web-5d8f-x2x4z"), [budget("web", "web", 0), budget("db", "db", 0)])
    assert (failure.host, failure.message) == ("w1", "could not be drained")
    assert failure.output == f"PodDisruptionBudget default/web needs 2 healthy pods and has 2\n{BUDGET_ERROR}"
    assert "relax the budget" in (failure.hint or "")
    assert patches(found) == [CORDON, UNCORDON]


def test_a_failed_drain_keeps_a_users_cordon() -> None:
    _, found = blocked(pod("web-5d8f-x2x4z"), [budget("web", "web", 0)], node(unschedulable=True))
    assert patches(found) == []


@pytest.mark.parametrize(
    "pods",
    [pod("web-1", node="w2"), pod("web-1", kind="DaemonSet"), pod("web-1", namespace="other"), pod("db-1"), ""],
)
def test_budgets_of_other_pods_are_not_named(pods: str) -> None:
    failure, _ = blocked(pods, [budget("web", "web", 0)])
    assert failure.output == BUDGET_ERROR
    assert "fix the problems above" in (failure.hint or "")


def test_a_budget_that_allows_an_eviction_is_not_reported() -> None:
    failure, _ = blocked(pod("web"), [budget("web", "web", 1)])
    assert failure.output == BUDGET_ERROR


def test_an_owner_kind_with_the_prefix_node_is_evicted() -> None:
    failure, _ = blocked(pod("web", kind="NodePoolWorker"), [budget("web", "web", 0)])
    assert "default/web" in (failure.output or "")


def test_a_drain_without_an_api_uncordons_if_it_can() -> None:
    """The reported error is the drain's."""
    found = Stage(VIP)
    host = found.hosts["cp1"]
    expect_workload(host)
    host.expect(STATE, node())
    host.expect(re.compile(PATCH))
    host.expect(re.compile(PATCH), exit_code=1, stderr="connection refused")
    host.expect(re.compile(DRAIN), error=Unreachable("the connection was lost", host="cp1"))
    with pytest.raises(Unreachable, match="the connection was lost"), drained(found.ctx("w1")):
        raise AssertionError("the work was begun")


@pytest.mark.parametrize(
    ("state", "action"),
    [(printed(failed(404, 'nodes "w1" not found')), "read"), (node(), "changed")],
    ids=["read", "cordon"],
)
def test_a_node_that_cannot_be_read_or_cordoned_is_not_worked_on(state: bytes, action: str) -> None:
    found = Stage(VIP)
    found.hosts["cp1"].expect(STATE, state)
    found.expect(PATCH, exit_code=1, stderr='nodes "w1" not found', on="cp1")
    with pytest.raises(CommandFailed, match=f"the node cannot be {action}"), drained(found.ctx("w1")):
        raise AssertionError("the work was begun")
    assert not any(" drain " in line for line in found.hosts["cp1"].commands)


@pytest.mark.parametrize(("scale", "seconds"), [(1, 30), (8, 240)])
def test_the_timeout_comes_from_the_inventory(scale, seconds) -> None:
    given = {"upgrades": Upgrades(drain_seconds=30), "timeouts": Timeouts(scale=scale)}
    cluster = replace(VIP, settings=VIP.settings.model_copy(update=given))
    found = Stage(cluster)
    expect_workload(found.hosts["cp1"])
    found.hosts["cp1"].expect(STATE, node())
    found.expect(PATCH, on="cp1")
    found.expect(DRAIN, on="cp1")
    with drained(found.ctx("w1")):
        assert f"--timeout={seconds}s" in found.hosts["cp1"].commands[-1]


def test_without_a_control_plane_the_api_cannot_be_queried() -> None:
    with (
        pytest.raises(CheckFailed, match="no control-plane host is connected"),
        drained(Stage(VIP, ["w1"]).ctx("w1")),
    ):
        raise AssertionError("the work was begun")


@pytest.mark.parametrize(
    ("pods", "webhooks", "says"),
    [
        (pod("web-1", empty_dirs="cache"), admission(), "has data in an emptyDir"),
        (pod("alone", kind=""), admission(), "has no controller"),
        (pod("hook-1", namespace="guard"), admission(webhook()), "pods.guard.example"),
    ],
)
def test_pods_created_during_the_run_are_protected(pods: str, webhooks: Responses, says: str) -> None:
    found = stage(pods=pods, webhooks=webhooks)
    with pytest.raises(CheckFailed, match="none was evicted") as caught, drained(found.ctx("w1")):
        raise AssertionError("the work was begun")
    assert says in (caught.value.output or "")
    assert not any(" drain " in line for line in found.hosts["cp1"].commands)
    assert patches(found) == [CORDON, UNCORDON]


def test_allowed_losses_are_evicted() -> None:
    found = stage(pods=pod("web-1", empty_dirs="cache") + pod("alone", kind=""))
    with drained(replace(found.ctx("w1"), allowed=AllowedLosses(force=True, delete_emptydir_data=True))):
        assert " drain w1 " in found.hosts["cp1"].commands[-1]


def test_uncordoning_is_retried_while_a_webhook_recovers() -> None:
    found = Stage(VIP)
    host = found.hosts["cp1"]
    expect_workload(host)
    host.expect(STATE, node())
    host.expect(re.compile(DRAIN))
    for ends in (0, 1, 1, 0):
        host.expect(re.compile(PATCH), exit_code=ends, stderr="failed calling webhook")
    with drained(found.ctx("w1")):
        pass
    assert patches(found) == [CORDON, *[UNCORDON] * 3]


def test_a_node_that_stays_cordoned_has_a_next_step() -> None:
    found = Stage(VIP)
    host = found.hosts["cp1"]
    expect_workload(host)
    host.expect(STATE, node())
    host.expect(re.compile(DRAIN))
    for ends in (0, 1):
        host.expect(re.compile(PATCH), exit_code=ends, stderr="failed calling webhook")
    with pytest.raises(CommandFailed) as caught, drained(found.ctx("w1")):
        pass
    assert "`kbootstrap up` uncordons" in (caught.value.hint or "")
