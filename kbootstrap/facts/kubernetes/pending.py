"""Pods that neither the scheduler nor a kubelet has brought to a start, and what their nodes report about them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import quote

from kbootstrap.facts.kubernetes.api import ApiFact, all_items, all_ok, conditions
from kbootstrap.facts.kubernetes.pods import ALL_PODS, on_node
from kbootstrap.kube.requests import ApiRequest, ApiResponse, quick

STUCK_SECONDS = 45
"""A sandbox takes a second or two, and no image but the sandbox's own is pulled before it."""

MAX_PENDING = 500

_PENDING = tuple(
    f"{ALL_PODS}?fieldSelector=status.phase%3DPending%2Cspec.nodeName{operator}&limit={MAX_PENDING}"
    for operator in ("%3D", "%21%3D")
)
"""Those without a node, and those with one: many of the first must not hide the others."""
_HAS_SANDBOX = "PodReadyToStartContainers"


@dataclass(frozen=True, slots=True)
class StuckPod:
    """A pod that has had no sandbox `since` it was bound to its `node`, or that has had no node."""

    namespace: str
    name: str
    uid: str
    node: str
    since: datetime
    is_noticed: bool
    """Whether its kubelet, or else the scheduler, has reported any status."""


@dataclass(frozen=True, slots=True)
class StuckPods(ApiFact[tuple[StuckPod, ...] | None]):
    """The pods that have been stuck for STUCK_SECONDS, oldest first; None without an API response.

    A pod that waits for its image is not among them. Read on a control-plane host.
    """

    requests = quick(*_PENDING)

    def value(self, responses: Sequence[ApiResponse]) -> tuple[StuckPod, ...] | None:
        if not all_ok(responses):
            return None
        pods = filter(None, map(_stuck, all_items(responses)))
        stuck = (pod for pod in pods if (responses[0].at - pod.since).total_seconds() > STUCK_SECONDS)
        return tuple(sorted(stuck, key=lambda pod: pod.since))


def _stuck(pod: Mapping[str, Any]) -> StuckPod | None:
    metadata, spec, stated = pod["metadata"], pod["spec"], conditions(pod)
    node, scheduled = spec.get("nodeName", ""), stated.get("PodScheduled", {})
    if "deletionTimestamp" in metadata or stated.get(_HAS_SANDBOX, {}).get("status") == "True":
        return None
    if not node and (
        spec.get("schedulingGates") or spec.get("schedulerName", "default-scheduler") != "default-scheduler"
    ):
        return None
    since = datetime.fromisoformat(scheduled.get("lastTransitionTime") or metadata["creationTimestamp"])
    is_noticed = "Ready" in stated if node else bool(scheduled)
    return StuckPod(metadata["namespace"], metadata["name"], metadata["uid"], node, since, is_noticed)


@dataclass(frozen=True, slots=True)
class PodWarnings(ApiFact[Mapping[str, str]]):
    """The last warning about each pod in `namespaces`, as "REASON: MESSAGE", by UID. Read on a control-plane host."""

    namespaces: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        selector = "fieldSelector=type%3DWarning%2CinvolvedObject.kind%3DPod"
        return quick(*(f"/api/v1/namespaces/{quote(name)}/events?{selector}" for name in self.namespaces))

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[str, str]:
        events = sorted(all_items(responses), key=lambda event: event.get("lastTimestamp") or "")
        return {
            event["involvedObject"].get("uid", ""): f"{event.get('reason', '')}: {event.get('message', '')}"
            for event in events
        }


@dataclass(frozen=True, slots=True)
class NewestSandboxes(ApiFact[Mapping[str, datetime]]):
    """When the newest pod with a sandbox in the pod network was bound to each of `nodes`. Read on a control plane."""

    nodes: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return quick(*(f"{on_node(name)}&resourceVersion=0" for name in self.nodes))

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[str, datetime]:
        started = sorted(
            (datetime.fromisoformat(pod["status"]["startTime"]), pod["spec"]["nodeName"])
            for pod in all_items(responses)
            if conditions(pod).get(_HAS_SANDBOX, {}).get("status") == "True" and not pod["spec"].get("hostNetwork")
        )
        return {node: time for time, node in started}
