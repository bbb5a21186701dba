"""Wait for restored workloads, and find out why one is not ready."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from kbootstrap.backups.objects import kinds
from kbootstrap.backups.objects.api import Key, Kind, ObjectApi, Resource
from kbootstrap.errors import Unreachable
from kbootstrap.facts.kubernetes.nodes import replicas
from kbootstrap.kube.client import ApiError, Object
from kbootstrap.waiting import poll

READY_SECONDS = 120.0
POLL_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class Workload:
    """How many of a workload's pods are ready and up to date. `reason` says why some are not; empty if all are."""

    key: Key
    ready: int
    wanted: int
    reason: str = ""


def await_workloads(api: ObjectApi, keys: Collection[Key] | None, seconds: float) -> list[Workload]:
    """Wait up to `seconds` until the workloads among `keys` (None: all) are ready, and return their state.

    Pods without a controller count only among `keys`. Raises ApiError or Unreachable if the last attempt fails.
    """
    states = poll(
        lambda: [(_count(item), item) for item in _read(api, keys)],
        seconds,
        POLL_SECONDS,
        until=lambda states: all(workload.ready == workload.wanted for workload, _ in states),
        ignoring=(ApiError, Unreachable),
    )
    return [
        workload if workload.ready == workload.wanted else replace(workload, reason=_why(api, item))
        for workload, item in states
    ]


def _resource(kind: Kind) -> Resource:
    return Resource(*kind, f"{kind[1].lower()}s", True, ("v1",))


def _read(api: ObjectApi, keys: Collection[Key] | None) -> Iterator[Object]:
    if keys is None:
        collections = {("", kind) for kind in kinds.WORKLOADS}
    else:
        collections = {(key.namespace, key.group_kind) for key in keys if key[:2] in (*kinds.WORKLOADS, kinds.POD)}
    for namespace, kind in sorted(collections):
        for item in api.list(_resource(kind), namespace):
            is_counted = kind != kinds.POD or not (kinds.controller_kind(item) or kinds.is_finished(item))
            if is_counted and (keys is None or Key.of(item) in keys):
                yield item


def _count(item: Object) -> Workload:
    key, spec, status = Key.of(item), item["spec"], item["status"]
    if key.group_kind == kinds.POD:
        ready = any(
            condition["type"] == "Ready" and condition["status"] == "True" for condition in status.get("conditions", ())
        )
        return Workload(key, int(ready), 1)
    if status.get("observedGeneration", 0) < item["metadata"]["generation"]:
        return Workload(key, 0, spec.get("replicas", 1))
    counts = replicas(item)
    is_rolling = not spec.get("paused") and spec.get("updateStrategy", {}).get("type") != "OnDelete"
    outdated = max(0, kinds.outdated_pods(item) - kinds.partition(item)) if is_rolling else 0
    return Workload(key, min(counts.wanted, max(0, counts.ready - outdated)), counts.wanted)


def _why(api: ObjectApi, item: Object) -> str:
    return " ".join(next(_obstacles(api, item), "its pods have not been created or updated yet").split())


def _obstacles(api: ObjectApi, item: Object) -> Iterator[str]:
    """Yield what keeps a workload from being ready, the most specific first."""
    key = Key.of(item)

    def warnings(subject: Object) -> list[str]:
        selector = f"type=Warning,involvedObject.uid={subject['metadata']['uid']}"
        events = api.list(_resource(("", "Event")), key.namespace, fieldSelector=selector)
        events.sort(key=lambda event: event.get("lastTimestamp") or "", reverse=True)
        return [event.get("message", "") for event in events]

    yield from (
        condition["message"]
        for condition in item["status"].get("conditions", ())
        if condition["type"] == "ReplicaFailure"
    )
    pods = [item]
    if key.group_kind != kinds.POD:
        labels = ",".join(map("=".join, item["spec"]["template"].get("metadata", {}).get("labels", {}).items()))
        pods = api.list(_resource(kinds.POD), key.namespace, labelSelector=labels)
    for pod in pods:
        if not (_count(pod).ready or kinds.is_finished(pod) or kinds.is_terminating(pod)):
            status = pod["status"]
            containers = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
            waiting = (container["state"].get("waiting", {}).get("message") for container in containers)
            conditions = (condition.get("message") for condition in status.get("conditions", ()))
            cause = next(filter(None, (*waiting, *warnings(pod), *conditions)), status["phase"])
            yield f"pod {pod['metadata']['name']}: {cause}"
    yield from warnings(item)
