"""The replica counts, images and rollouts of workloads."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kbootstrap.facts.kubernetes.api import ApiFact, all_items
from kbootstrap.facts.kubernetes.nodes import Replicas, replicas
from kbootstrap.kube.requests import ApiRequest, ApiResponse, quick


class Workload(NamedTuple):
    """A Deployment, StatefulSet or DaemonSet; `name` is in kubectl's form, such as deployments/coredns."""

    namespace: str
    name: str

    @property
    def path(self) -> str:
        return f"/apis/apps/v1/namespaces/{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class WorkloadReplicas(ApiFact[Mapping[Workload, Replicas]]):
    """Replica counts of the `workloads` that exist; empty if no apiserver responds. Read on a control-plane host."""

    workloads: tuple[Workload, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return quick(*(item.path for item in self.workloads))

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[Workload, Replicas]:
        return {workload: replicas(one.body) for workload, one in zip(self.workloads, responses, strict=True) if one.ok}


@dataclass(frozen=True, slots=True)
class WorkloadImages(ApiFact[frozenset[str]]):
    """The images of some Deployments, DaemonSets and StatefulSets. Read on a control-plane host."""

    selected: tuple[tuple[str, str], ...]
    """Each namespace, with a label of the pods as KEY=VALUE."""

    @property
    def requests(self) -> Sequence[ApiRequest]:
        kinds = ("deployments", "daemonsets", "statefulsets")
        return quick(*(Workload(namespace, kind).path for namespace in dict(self.selected) for kind in kinds))

    def value(self, responses: Sequence[ApiResponse]) -> frozenset[str]:
        images: set[str] = set()
        for item in all_items(responses):
            namespace, pod = item["metadata"]["namespace"], item["spec"]["template"]
            if any((namespace, f"{key}={value}") in self.selected for key, value in pod["metadata"]["labels"].items()):
                images |= {container["image"] for container in pod["spec"]["containers"]}
        return frozenset(images)


def rollout_problem(workload: Mapping[str, Any]) -> str:
    """Return what a workload's rollout waits for; nothing once it is complete.

    The rules are those of `kubectl rollout status` (k8s.io/kubectl/pkg/polymorphichelpers/rollout_status.go).
    """
    spec, status, kind = workload["spec"], workload.get("status", {}), workload["kind"]
    if status.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return "its controller has not observed the change yet"
    wanted, updated = spec.get("replicas", 1), status.get("updatedReplicas", 0)
    available, kept = status.get("readyReplicas" if kind == "StatefulSet" else "availableReplicas", 0), 0
    if kind == "DaemonSet":
        wanted, updated = status["desiredNumberScheduled"], status.get("updatedNumberScheduled", 0)
        available = status.get("numberAvailable", 0)
    elif kind == "StatefulSet":
        kept = spec["updateStrategy"].get("rollingUpdate", {}).get("partition", 0)
    if updated < wanted - kept:
        return f"{updated} of {wanted - kept} pods are updated"
    if kind == "Deployment" and (old := status.get("replicas", 0) - updated) > 0:
        return f"{old} old pods are pending termination"
    return f"{available} of {wanted} pods are available" if available < wanted else ""
