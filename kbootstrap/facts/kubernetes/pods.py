"""The health of pods, selected on the server so that the cost does not grow with the cluster."""

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlencode

from kbootstrap.facts.kubernetes.api import ApiFact, all_items, all_ok, conditions
from kbootstrap.grouping import grouped
from kbootstrap.kube.requests import TEXT, ApiRequest, ApiResponse, quick, with_parameter

ALL_PODS = "/api/v1/pods"

SMOKE_TEST = "kbootstrap.io/smoke-test"
"""The label of the smoke test's objects. Its value is the command that has created them."""

RESTRICTED_POD = {
    "automountServiceAccountToken": False,
    "securityContext": {"runAsNonRoot": True, "runAsUser": 65535, "seccompProfile": {"type": "RuntimeDefault"}},
}
RESTRICTED_CONTAINER = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
"""A pod's fields and its containers' security context, which meet the Pod Security Standard `restricted`."""

LIST_SECONDS = 45

UNDRAINED_KINDS = ("DaemonSet", "Node")
"""Owner kinds whose pods are not evicted: a DaemonSet recreates them at once; mirror pods (Node) come from files."""

_TEMPLATE_HASH = "pod-template-hash"
"""The label that the pods of one ReplicaSet of a Deployment share."""
_DAEMON_GENERATION = "pod-template-generation"
"""A label of the pods of DaemonSets."""


@dataclass(frozen=True, slots=True)
class PodState:
    """A pod. `owner` is its controller (`ReplicaSet web-5d8f`) or itself; `waiting` is why its containers wait."""

    namespace: str
    name: str
    owner: str
    node: str
    phase: str
    terminating: bool
    ready: bool
    waiting: str
    labels: Mapping[str, str]
    empty_dirs: str = ""
    """The names of the pod's emptyDir volumes."""
    reason: str = ""
    """Why the kubelet rejected or terminated the pod."""

    @property
    def owner_kind(self) -> str:
        return self.owner.partition(" ")[0]

    @property
    def is_evictable(self) -> bool:
        """Whether a drain of its node evicts the pod. Terminating and finished pods do not count."""
        return self.owner_kind not in UNDRAINED_KINDS and not (self.terminating or self.has_ended)

    @property
    def has_ended(self) -> bool:
        """Whether the pod's containers have terminated and will not restart."""
        return self.phase in ("Succeeded", "Failed")

    @property
    def has_controller(self) -> bool:
        """Whether a controller recreates the pod after it is deleted."""
        return not self.owner.startswith("Pod ")

    @property
    def unhealthy(self) -> bool:
        """Whether the pod is unhealthy: it should be ready but is not."""
        return not (self.ready or self.terminating or self.phase == "Succeeded")

    @property
    def description(self) -> str:
        """A description of an unhealthy pod, for messages."""
        state = self.reason or self.waiting or self.phase
        return f"{self.namespace}/{self.name} ({state}{f' on {self.node}' if self.node else ''})"


@dataclass(frozen=True, slots=True)
class PodStates(ApiFact[tuple[PodState, ...] | None]):
    """The pods that any of the `queries` lists; None unless the API answered all. Read on a control-plane host.

    Those of the smoke test are left out: they must not block a drain, or count as failures.
    """

    queries: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        # A consistent read waits for the watch cache to catch up with etcd, so only the first query needs to.
        first, *others = self.queries
        cached = (with_parameter(query, "resourceVersion=0") for query in others)
        return [ApiRequest(query, seconds=LIST_SECONDS) for query in (first, *cached)]

    def value(self, responses: Sequence[ApiResponse]) -> tuple[PodState, ...] | None:
        pods = (_parse_pod(pod) for pod in all_items(responses) if not is_smoke_test(pod))
        return tuple({(pod.namespace, pod.name): pod for pod in pods}.values()) if all_ok(responses) else None


@dataclass(frozen=True, slots=True)
class LastLogLine(ApiFact[str]):
    """The last line that a pod's only container has logged; empty if there is none. Read on a control-plane host."""

    namespace: str
    name: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return quick(f"/api/v1/namespaces/{self.namespace}/pods/{self.name}/log?tailLines=1", accept=TEXT, seconds=2)

    @property
    def batch(self) -> Hashable:
        """The pod's kubelet may hang, which must not end the other requests."""
        return LastLogLine

    def value(self, responses: Sequence[ApiResponse]) -> str:
        return responses[0].text if responses[0].ok else ""


@dataclass(frozen=True, slots=True)
class PodErrors(ApiFact[str]):
    """Why the pods that the `queries` list are not running, a line for each such pod."""

    queries: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return [*map(ApiRequest, self.queries)]

    def value(self, responses: Sequence[ApiResponse]) -> str:
        errors = {pod["metadata"]["name"]: " ".join(filter(None, _errors(pod))) for pod in all_items(responses)}
        return "\n".join(f"{name}: {text}" for name, text in errors.items() if text)


def _errors(pod: Mapping[str, Any]) -> Iterator[str | None]:
    status = pod.get("status", {})
    yield from dict.fromkeys(one.get("message") for one in conditions(pod).values() if one["status"] == "False")
    for container in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
        waiting, ended = (
            container.get("state", {}).get("waiting", {}),
            container.get("lastState", {}).get("terminated", {}),
        )
        yield from (waiting.get("reason"), waiting.get("message"), ended.get("message"))


def is_smoke_test(item: Mapping[str, Any]) -> bool:
    """Whether an object belongs to a smoke test."""
    return SMOKE_TEST in item["metadata"].get("labels", {})


def _parse_pod(item: Mapping[str, Any]) -> PodState:
    metadata, spec, status = item["metadata"], item["spec"], item.get("status", {})
    owners = (
        f"{owner['kind']} {owner['name']}" for owner in metadata.get("ownerReferences", ()) if owner.get("controller")
    )
    waiting = (
        container.get("state", {}).get("waiting", {}).get("reason") for container in status.get("containerStatuses", ())
    )
    return PodState(
        namespace=metadata["namespace"],
        name=metadata["name"],
        owner=next(owners, f"Pod {metadata['name']}"),
        node=spec.get("nodeName", ""),
        phase=status.get("phase", ""),
        terminating="deletionTimestamp" in metadata,
        ready=any(
            (condition["type"], condition["status"]) == ("Ready", "True") for condition in status.get("conditions", ())
        ),
        waiting=" ".join(filter(None, waiting)),
        labels=metadata.get("labels", {}),
        empty_dirs=" ".join(volume["name"] for volume in spec.get("volumes", ()) if "emptyDir" in volume),
        reason=status.get("reason", ""),
    )


def on_node(name: str) -> str:
    """Return the query for the pods of a node, which the apiserver serves from an index."""
    return f"{ALL_PODS}?{urlencode({'fieldSelector': f'spec.nodeName={name}'})}"


def with_labels(namespace: str, selector: str) -> str:
    """Return the query for the pods of a namespace that match a label selector."""
    return f"/api/v1/namespaces/{quote(namespace, safe='')}/pods?{urlencode({'labelSelector': selector})}"


def replica_queries(pods: Collection[PodState]) -> Iterator[str]:
    """Yield queries that cover the other replicas of these pods, and the pods that replace them after an eviction."""
    moving = (pod for pod in pods if pod.is_evictable and pod.has_controller)
    for namespace, group in grouped(moving, lambda pod: pod.namespace).items():
        hashes = {pod.labels.get(_TEMPLATE_HASH, "") for pod in group}
        if named := sorted(filter(None, hashes)):
            yield with_labels(namespace, f"{_TEMPLATE_HASH} in ({','.join(named)})")
        if "" in hashes:  # other controllers label their pods in their own ways
            yield with_labels(namespace, f"!{_TEMPLATE_HASH},!{_DAEMON_GENERATION}")
