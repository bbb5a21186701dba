"""The replica counts and the rollouts of workloads, from API responses."""

import pytest

from kbootstrap.facts.kubernetes.nodes import Replicas
from kbootstrap.facts.kubernetes.workloads import Workload, WorkloadReplicas, rollout_problem
from tests.support.responses import failed, ok

COMPLETE = {"replicas": 2, "updatedReplicas": 2, "readyReplicas": 2, "availableReplicas": 2}
ON_ALL_NODES = {"desiredNumberScheduled": 2, "updatedNumberScheduled": 2, "numberAvailable": 2}


def test_replica_counts_are_parsed():
    workloads = [Workload("ns", f"{kind}s/one") for kind in ("deployment", "daemonset", "statefulset", "missing")]
    responses = [
        ok({"kind": "Deployment", "spec": {"replicas": 2}, "status": {"readyReplicas": 1}}),
        ok({"kind": "DaemonSet", "spec": {}, "status": {"desiredNumberScheduled": 5, "numberReady": 4}}),
        ok({"kind": "StatefulSet", "spec": {}, "status": {}}),
        failed(404),
    ]
    counts = (Replicas(2, 1), Replicas(5, 4), Replicas(1, 0))
    assert WorkloadReplicas(tuple(workloads)).value(responses) == dict(zip(workloads, counts, strict=False))


def test_the_request_paths():
    [request] = WorkloadReplicas((Workload("ns", "deployments/one"),)).requests
    assert request.path == "/apis/apps/v1/namespaces/ns/deployments/one"


@pytest.mark.parametrize(
    ("kind", "status", "partition", "problem"),
    [
        ("Deployment", COMPLETE, 0, ""),
        ("Deployment", COMPLETE | {"observedGeneration": 2}, 0, "its controller has not observed the change yet"),
        ("Deployment", COMPLETE | {"updatedReplicas": 1}, 0, "1 of 2 pods are updated"),
        ("Deployment", COMPLETE | {"replicas": 3}, 0, "1 old pods are pending termination"),
        ("Deployment", COMPLETE | {"availableReplicas": 1}, 0, "1 of 2 pods are available"),
        ("Deployment", {}, 0, "0 of 2 pods are updated"),
        ("DaemonSet", ON_ALL_NODES, 0, ""),
        ("DaemonSet", ON_ALL_NODES | {"updatedNumberScheduled": 1}, 0, "1 of 2 pods are updated"),
        ("DaemonSet", ON_ALL_NODES | {"numberAvailable": 1}, 0, "1 of 2 pods are available"),
        ("StatefulSet", COMPLETE, 0, ""),
        ("StatefulSet", COMPLETE | {"updatedReplicas": 1}, 0, "1 of 2 pods are updated"),
        ("StatefulSet", COMPLETE | {"updatedReplicas": 1}, 1, ""),
        ("StatefulSet", COMPLETE | {"readyReplicas": 1}, 0, "1 of 2 pods are available"),
    ],
)
def test_a_rollout(kind, status, partition, problem):
    spec = {"replicas": 2, "updateStrategy": {"rollingUpdate": {"partition": partition}}}
    workload = {"kind": kind, "metadata": {"generation": 3}, "spec": spec, "status": {"observedGeneration": 3} | status}
    assert rollout_problem(workload) == problem
