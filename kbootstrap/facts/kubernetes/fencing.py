"""One node with its lease and its pods, as far as they matter to the out-of-service taint."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.kubernetes.api import NODES, ApiFact, all_ok
from kbootstrap.facts.kubernetes.nodes import OUT_OF_SERVICE, NodeState, parse_node
from kbootstrap.facts.kubernetes.pods import UNDRAINED_KINDS, on_node
from kbootstrap.kube.requests import ApiRequest, ApiResponse

_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


@dataclass(frozen=True, slots=True)
class BoundPod:
    """A pod that is bound to the node, and has not ended."""

    namespace: str
    name: str
    uid: str
    controller: str
    """The kind of its controller; empty if it has none."""
    claims: frozenset[str]
    finalizers: tuple[str, ...]
    tolerates: bool
    """Whether it tolerates the out-of-service taint."""
    grace_seconds: int | None
    """None until its deletion begins. At 0, only finalizers keep it in the API."""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def is_workload(self) -> bool:
        """Whether it could run on another node, unlike a DaemonSet's pod or a static one."""
        return self.controller not in UNDRAINED_KINDS

    @property
    def must_leave(self) -> bool:
        """Whether the out-of-service taint has yet to remove it."""
        return not self.tolerates if self.grace_seconds is None else self.grace_seconds > 0


@dataclass(frozen=True, slots=True)
class NodeDetail:
    """A node, which is None if it is not registered; its pods; and the last renewal and duration of its lease."""

    node: NodeState | None
    pods: tuple[BoundPod, ...]
    renewed: str
    lease_seconds: int


@dataclass(frozen=True, slots=True)
class NodeDetails(ApiFact[NodeDetail | None]):
    """The details of a node; None unless the API answered all queries. Read on a control-plane host."""

    name: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        selector = f"?fieldSelector=metadata.name%3D{self.name}"
        return [ApiRequest(path) for path in (NODES + selector, _LEASES + selector, on_node(self.name))]

    def value(self, responses: Sequence[ApiResponse]) -> NodeDetail | None:
        if not all_ok(responses):
            return None
        nodes, leases, pods = (response.items for response in responses)
        lease: Mapping[str, Any] = next((item["spec"] for item in leases), {})
        running = (pod for pod in pods if pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"))
        return NodeDetail(
            node=next(map(parse_node, nodes), None),
            pods=tuple(map(_parse_pod, running)),
            renewed=lease.get("renewTime", ""),
            lease_seconds=lease.get("leaseDurationSeconds", 0),
        )


def _parse_pod(item: Mapping[str, Any]) -> BoundPod:
    metadata, spec = item["metadata"], item["spec"]
    claims = filter(None, (volume.get("persistentVolumeClaim") for volume in spec.get("volumes", ())))
    return BoundPod(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        controller=next(
            (owner["kind"] for owner in metadata.get("ownerReferences", ()) if owner.get("controller")), ""
        ),
        claims=frozenset(claim["claimName"] for claim in claims),
        finalizers=tuple(metadata.get("finalizers", ())),
        tolerates=any(map(_tolerates, spec.get("tolerations", ()))),
        grace_seconds=metadata.get("deletionGracePeriodSeconds"),
    )


def _tolerates(toleration: Mapping[str, Any]) -> bool:
    return (
        toleration.get("key", "") in ("", OUT_OF_SERVICE.key)
        and toleration.get("effect", "") in ("", OUT_OF_SERVICE.effect)
        and (toleration.get("operator") == "Exists" or toleration.get("value") == OUT_OF_SERVICE.value)
    )
