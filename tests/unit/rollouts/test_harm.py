"""Which changes of a node and its pods are blamed on a rollout."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import datetime

import pytest

from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.rollouts.harm import UNREADY_SECONDS, NodeHarmed, NodeWatch
from tests.support.responses import listing, ok

NOW = datetime.fromisoformat("2027-01-01T00:10:00Z")
RUNNING = {"phase": "Running"}
BY_PRESSURE = {"phase": "Failed", "reason": "Evicted", "conditions": [{"reason": "TerminationByKubelet"}]}


def reports(pod=RUNNING, conditions="Ready", pods="110", since="00:00"):
    status = {
        "conditions": [
            {"type": name, "status": "True", "lastTransitionTime": f"2027-01-01T00:{since}Z"}
            for name in conditions.split()
        ],
        "allocatable": {"pods": pods},
    }
    metadata = {"uid": "1", "namespace": "shop", "name": "web", "ownerReferences": [{"kind": "DaemonSet", "uid": "2"}]}
    nodes = replace(listing({"metadata": {"name": "w1"}, "spec": {}, "status": status}), at=NOW)
    return NodeReports("w1").value([nodes, ok({"items": pod and [{"metadata": metadata, "spec": {}, "status": pod}]})])


def watch(before):
    return NodeWatch.of(before.nodes["w1"], before, 1)


@pytest.mark.parametrize(
    ("before", "after", "harm"),
    [
        pytest.param({}, {"pod": BY_PRESSURE}, "ended pods", id="evicted"),
        pytest.param({}, {"pod": {"phase": "Failed", "reason": "OutOfcpu"}}, "ended pods", id="rejected"),
        pytest.param({}, {"pod": None, "pods": "2"}, "ended pods", id="deleted by its DaemonSet"),
        pytest.param({}, {"conditions": "Ready PIDPressure"}, "has PIDPressure", id="new pressure"),
        pytest.param({}, {"pod": None}, "", id="deleted by its user"),
        pytest.param({}, {"pod": {"phase": "Failed", "reason": "Evicted"}}, "", id="over its own limit"),
        pytest.param({}, {"pod": {"phase": "Failed", "reason": "NodeAffinity"}}, "", id="node relabeled"),
        pytest.param({"pod": BY_PRESSURE}, {"pod": BY_PRESSURE}, "", id="evicted before"),
        pytest.param(
            {"conditions": "Ready DiskPressure"},
            {"pod": BY_PRESSURE, "conditions": "Ready DiskPressure"},
            "",
            id="old pressure",
        ),
    ],
)
def test_harm(before, after, harm):
    with pytest.raises(NodeHarmed, match=harm) if harm else nullcontext():
        assert watch(reports(**before)).is_unharmed(reports(**after), has_all_pods=True)


@pytest.mark.parametrize("conditions", ["", "Ready NetworkUnavailable"])
def test_a_node_may_be_unready_for_a_moment(monkeypatch, conditions):
    node, now = watch(reports()), [100]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    assert not node.is_ready(reports(conditions=conditions))
    now[0] += UNREADY_SECONDS
    with pytest.raises(NodeHarmed, match="no longer Ready"):
        node.is_ready(reports(conditions=conditions))
    assert node.is_ready(reports())


@pytest.mark.parametrize(("ready_since", "is_blamed"), [("00:00", True), ("09:50", False)])
def test_a_node_that_keeps_turning_not_ready_is_harmed_unless_it_did_before(ready_since, is_blamed):
    node = watch(reports(since=ready_since))
    calm = [node.is_unharmed(reports(since=since), has_all_pods=True) for since in ("10:01", "10:06", "10:11")]
    assert calm == [True, not is_blamed, not is_blamed]
    with pytest.raises(NodeHarmed, match="keeps turning NotReady") if is_blamed else nullcontext():
        node.is_unharmed(reports(since="10:16"), has_all_pods=True)
