"""Replica counts of workloads, from API responses."""

import json

from kbootstrap.facts.kubernetes.nodes import Replicas
from kbootstrap.facts.kubernetes.workloads import Workload, WorkloadReplicas
from tests.support.status.basic import NOW

FOUND = (
    {"kind": "Deployment", "spec": {"replicas": 2}, "status": {"readyReplicas": 1}},
    {"kind": "DaemonSet", "spec": {}, "status": {"desiredNumberScheduled": 5, "numberReady": 4}},
    {"kind": "StatefulSet", "spec": {}, "status": {}},
    {"kind": "Status", "code": 404},
)


def test_replica_counts_are_parsed() -> None:
    named = [{"metadata": {"name": "one", "namespace": "ns"}, **item} for item in FOUND]
    assert WorkloadReplicas(()).value("\n".join(map(json.dumps, named)).encode(), NOW) == {
        Workload("ns", "deployments/one"): Replicas(2, 1),
        Workload("ns", "daemonsets/one"): Replicas(5, 4),
        Workload("ns", "statefulsets/one"): Replicas(1, 0),
    }


def test_the_request_paths() -> None:
    [request] = WorkloadReplicas((Workload("ns", "deployments/one"),)).requests
    assert request.path == "/apis/apps/v1/namespaces/ns/deployments/one"
