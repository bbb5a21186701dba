"""Start the smoke test's pods, and say why one does not."""

import re
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from urllib.parse import urlencode

from kbootstrap.components.node.images import ImportedImages
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.node_reports import NodeReport
from kbootstrap.facts.kubernetes.pods import RESTRICTED_CONTAINER, RESTRICTED_POD
from kbootstrap.kube.requests import TEXT
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.smoke.api import NO_RESPONSE, Object, Tester, TestObjects, get, path_of, untested
from kbootstrap.smoke.results import PAUSE_SECONDS, Item, Patience, Result, Verdict
from kbootstrap.waiting import poll

POD = ("v1", "Pod")
CONTAINER = "pause"

LIFETIME_SECONDS = 600
"""After this, the kubelet ends the pod of a run that was killed."""
WITH_WARNING, WITHOUT_WARNING = 1.5, 3
"""The factors of an item's retry time for a pod's start. The kubelet repeats a failed sandbox after 10 to 15 s."""

_PAUSE = re.compile(r"/pause(-\w+)?:v?([\d.]+)$")
_IMAGE_MISSING = "ErrImageNeverPull"
"""The node has lost the test's image. Any other error about it means that admission has made the pod pull it."""
_STARTING = ("ContainerCreating", "PodInitializing")


@dataclass(frozen=True, slots=True)
class RunningPod:
    """A pod whose container runs. `container` is the runtime's ID."""

    name: str
    node: str
    addresses: tuple[str, ...]
    container: str


def pause_image(tester: Tester, node: NodeReport) -> str:
    """Return a sandbox image that a node has, preferably the newest; empty if none is known."""
    fact, names = ImportedImages("ctr") if layout_of(tester.cluster).tool else ImportedImages(), node.images
    with suppress(KbootstrapError):
        names = (*(read_facts(tester.connections[node.name], (fact,))[fact] or ()),) or names
    versions = {name: [*map(int, re.findall(r"\d+", match[2]))] for name in names if (match := _PAUSE.search(name))}
    return max(versions, key=versions.__getitem__, default="")


def pause_spec(image: str, **more: object) -> Object:
    """Return the specification of a pod that runs anywhere, pulls nothing, and has no requests and no token."""
    container = {"name": CONTAINER, "image": image, "imagePullPolicy": "Never", "securityContext": RESTRICTED_CONTAINER}
    return {
        **RESTRICTED_POD,
        "containers": [container],
        "shareProcessNamespace": True,  # pause logs a line unless it is PID 1; an init container would take a second
        "tolerations": [{"operator": "Exists"}],
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 0,
        **more,
    }


def start_pods(
    objects: TestObjects,
    specs: Sequence[Object],
    patience: Patience,
    item: Item = Item.POD,
    resized: Collection[str] = (),
) -> list[RunningPod | Result]:
    """Create a pod for each specification, which names its node. Return each pod, or the result of `item` if it fails.

    A node that has no room is excused, unless it is among the `resized` ones.
    """
    once = {"restartPolicy": "Never", "activeDeadlineSeconds": round(LIFETIME_SECONDS * patience.scale)}
    manifests = [objects.manifest(*POD, str(number), spec={**spec, **once}) for number, spec in enumerate(specs)]
    nodes = {manifest["metadata"]["name"]: manifest["spec"]["nodeName"] for manifest in manifests}
    objects.nodes.update(nodes.values())
    created = zip(nodes, objects.create(*manifests), strict=True)
    ended: dict[str, RunningPod | Result] = {
        name: untested(item, nodes[name], response) for name, response in created if not response.ok
    }
    began, seconds = time.monotonic(), patience.seconds(item)

    def have_ended() -> bool:
        [pods], waited = objects.listed(POD), time.monotonic() - began
        by_name = {pod["metadata"]["name"]: pod for pod in pods or ()}
        for name in nodes.keys() - ended.keys():
            if name in by_name:
                state = _state(objects.tester, by_name[name], item, waited / seconds, nodes[name] in resized)
                ended.update({name: state} if state else {})
            elif pods is not None:
                ended[name] = Result(item, nodes[name], Verdict.EXCUSED, "its pod was deleted")
        if is_waiting := len(ended) < len(nodes):
            patience.look()
        return not is_waiting

    if len(ended) < len(nodes):
        poll(have_ended, (WITHOUT_WARNING + 0.1) * seconds, PAUSE_SECONDS * max(1, patience.scale))
    return [ended.get(name) or Result(item, node, Verdict.UNKNOWN, NO_RESPONSE) for name, node in nodes.items()]


def _state(tester: Tester, pod: Object, item: Item, waited: float, is_resized: bool) -> RunningPod | Result | None:
    """Return None while the pod may still start. `waited` is in multiples of the item's retry time."""
    name, node, status = pod["metadata"]["name"], pod["spec"]["nodeName"], pod.get("status", {})
    containers = status.get("containerStatuses") or [{}]
    if "running" in containers[0].get("state", {}) and status.get("podIPs"):
        addresses = tuple(entry["ip"] for entry in status["podIPs"])
        return RunningPod(name, node, addresses, containers[0]["containerID"].rpartition("/")[2])
    error = _error(status)
    failure = Result(item, node, Verdict.FAILS, error)
    if error.startswith(_IMAGE_MISSING) or (error.startswith("OutOf") and not is_resized):
        return replace(failure, verdict=Verdict.EXCUSED)
    if status.get("phase") in ("Failed", "Succeeded"):
        return replace(failure, evidence=f"{error} {last_log_line(tester, name)}".strip())
    if waited >= WITH_WARNING and (warning := error or _last_warning(tester, name)):
        return replace(failure, evidence=warning)
    if waited >= WITHOUT_WARNING:
        return replace(failure, evidence="it stays Pending" if "startTime" in status else "the kubelet ignores it")
    return None


def _error(status: Object) -> str:
    """Return why the kubelet has rejected a pod, or why a container waits or has failed; empty if it says nothing."""
    states: list[Mapping[str, object]] = [status]
    for container in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
        states += container.get("state", {}).values()
    failed = (state for state in states if state.get("reason") not in (None, "Completed", *_STARTING))
    return next((f"{state['reason']}: {state.get('message', '')}".removesuffix(": ") for state in failed), "")


def _last_warning(tester: Tester, pod: str) -> str:
    query = urlencode({"fieldSelector": f"involvedObject.name={pod},type=Warning"})
    [response] = tester.send(get(f"{path_of('v1', 'Event')}?{query}"))
    return next((f"{event['reason']}: {event['message']}" for event in reversed(response.items)), "")


def last_log_line(tester: Tester, pod: str) -> str:
    """Return the last line of a pod's log; empty if there is none."""
    [response] = tester.send(replace(get(f"{path_of(*POD)}/{pod}/log?tailLines=1"), accept=TEXT))
    return response.text if response.ok else ""
