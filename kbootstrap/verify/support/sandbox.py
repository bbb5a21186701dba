"""The namespace of the live checks, which is always deleted afterward."""

import secrets
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial

from kbootstrap.errors import CheckFailed, KbootstrapError
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.kube.client import ApiError
from kbootstrap.urls import url_host
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.kube import Kube, Object, is_ready
from kbootstrap.verify.support.waiting import INTERVAL
from kbootstrap.waiting import poll

DELETE_SECONDS = 60.0
PODS_SECONDS = 60.0
"""Both timeouts are before the inventory's timeout scale."""

UNSCALED_NODES = 200
"""The node count above which the timeouts grow: a controller sends 20 requests a second (--kube-api-qps)."""

MAX_CONCURRENT = 16

NAMESPACES = "/api/v1/namespaces"


@dataclass(frozen=True, slots=True)
class Pod:
    """The test pod on a node."""

    name: str
    address: str
    address6: str = ""

    def in_ipv6(self) -> Pod:
        """Return the pod as it is reached over IPv6."""
        return Pod(self.name, self.address6)

    def dial_url(self, host: str, port: int, request: str = "hostname") -> str:
        """Return the URL that makes this test pod send `request` to `host`:`port` and return the response."""
        target = f"host={host}&port={port}&protocol=http&request={request}&tries=1"
        return f"http://{url_host(self.address)}:{manifests.PORT}/dial?{target}"


@dataclass(frozen=True, slots=True)
class Pods:
    """The ready test pods by node, and for each other node the reason why its pod is not ready."""

    ready: Mapping[str, Pod]
    problems: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Sandbox:
    """The namespace of the live checks, with the address and ports of its Services and pods."""

    api: Kube
    namespace: str
    cluster_ip: str
    node_port: int
    egress_port: int
    """A NodePort whose pods see the address that a request came from."""
    host_port: int | None
    """None where an admission policy of the cluster forbids hostPorts."""
    service: str = manifests.CLUSTER_SERVICE
    """The name of the Service that has `cluster_ip`."""
    avoided: Collection[str] = ()
    """The nodes that get no test pods."""

    def in_ipv6(self) -> Sandbox:
        """Create Services that have only IPv6, and return the sandbox with their name, address and ports."""
        return _create_services(self.api, self.namespace, self.host_port, "-ipv6", ipFamilies=["IPv6"])

    def create(self, body: Object) -> None:
        """Create an object in the namespace."""
        _create(self.api, self.namespace, manifests.avoiding(self.avoided, body))


def scale_for_nodes(value: float, nodes: int) -> float:
    """Return a duration or timeout factor, increased in proportion if there are more than UNSCALED_NODES nodes."""
    return value * max(1.0, nodes / UNSCALED_NODES)


@contextmanager
def temporary_namespace(api: Kube, image: str, nodes: Collection[str], scale: float) -> Iterator[Sandbox]:
    """Create the objects of the live checks, and delete them on exit. The pods may not be ready yet.

    Only `nodes` get pods: a pod on any other node would be an endpoint of the Services that no test waits for.
    First delete the namespaces left by killed verifications. Raises CheckFailed if deleting the namespace times out.
    """
    avoided = sorted(_node_readiness(api).keys() - {*nodes})
    for stale in _stale(api):
        api.delete(f"{NAMESPACES}/{stale}")
    body = manifests.namespace()
    name: str = body["metadata"]["name"]
    try:
        api.create(NAMESPACES, body)
        yield _create_objects(api, name, image, avoided)
    finally:
        _remove(api, name, DELETE_SECONDS * scale)


def _stale(api: Kube) -> list[str]:
    now = datetime.now(UTC)
    return [
        item["metadata"]["name"]
        for item in api.items(NAMESPACES, labelSelector=manifests.LABEL)
        if item["metadata"]["name"].startswith(manifests.PREFIX)
        and item["status"]["phase"] != "Terminating"
        and manifests.is_stale(
            item["metadata"].get("annotations", {}).get(manifests.OWNER, ""),
            datetime.fromisoformat(item["metadata"]["creationTimestamp"]),
            now,
        )
    ]


def _node_readiness(api: Kube) -> dict[str, bool]:
    """Return whether each node is Ready, by name."""
    return {name: "Ready" in status.split(",") for name, status, *_ in api.rows(NODES)}


def _create(api: Kube, namespace: str, body: Object) -> Object:
    return api.create(manifests.collection_path(namespace, body), body)


def _create_objects(api: Kube, namespace: str, image: str, avoided: Collection[str]) -> Sandbox:
    def create(body: Object) -> Object:
        return _create(api, namespace, manifests.avoiding(avoided, body))

    host_port: int | None = secrets.choice(manifests.HOST_PORTS)
    try:
        create(manifests.web(image, host_port=host_port))
    except ApiError:
        host_port = None
        create(manifests.web(image))
    sandbox = _create_services(api, namespace, host_port)
    create(manifests.secret())
    return replace(sandbox, avoided=avoided)


def _create_services(api: Kube, namespace: str, host_port: int | None, suffix: str = "", **more: object) -> Sandbox:
    def create(name: str, kind: str, **spec: str) -> Object:
        return _create(api, namespace, manifests.service(name + suffix, kind, **spec, **more))

    inner = create(manifests.CLUSTER_SERVICE, "ClusterIP")
    outer = create(manifests.NODE_PORT_SERVICE, "NodePort")
    egress = create(manifests.EGRESS_SERVICE, "NodePort", externalTrafficPolicy="Local")
    node_port, egress_port = (service["spec"]["ports"][0]["nodePort"] for service in (outer, egress))
    name = manifests.CLUSTER_SERVICE + suffix
    return Sandbox(api, namespace, inner["spec"]["clusterIP"], node_port, egress_port, host_port, name)


def _remove(api: Kube, name: str, seconds: float) -> None:
    """Delete the namespace and wait until it is gone, so that cleanup is not reported too early."""
    api.delete(f"{NAMESPACES}/{name}")
    if poll(lambda: api.find(f"{NAMESPACES}/{name}") is None, seconds, INTERVAL):
        return
    raise CheckFailed(
        f"the test namespace {name} still exists {seconds:.0f} s after it was deleted",
        hint=f"see what blocks it: kubectl get namespace {name} --output=yaml",
    )


def query_pods(pods: Pods, query: Callable[[Pod], str]) -> dict[str, str]:
    """Call `query` for every ready pod in parallel, and return the results or error messages by node."""

    def try_query(pod: Pod) -> str:
        try:
            return query(pod)
        except KbootstrapError as error:
            return error.message

    with ThreadPoolExecutor(MAX_CONCURRENT) as pool:
        return dict(zip(pods.ready, pool.map(try_query, pods.ready.values()), strict=True))


def wait_for_pods(api: Kube, namespace: str, nodes: Collection[str], scale: float, app: str = manifests.APP) -> Pods:
    """Wait until each ready node's test pod is ready or the timeout expires; return the pods and any problems."""
    deadline = time.monotonic() + PODS_SECONDS * scale_for_nodes(scale, len(nodes))
    unready_nodes = {name for name, is_up in _node_readiness(api).items() if not is_up}
    while True:
        items = api.items(f"{NAMESPACES}/{namespace}/pods", labelSelector=f"app={app}")
        pods = {_node_of(pod): pod for pod in items}
        ready = {node: _parse_pod(pod) for node, pod in pods.items() if is_ready(pod)}
        missing = [node for node in nodes if node not in ready]
        if set(missing) <= unready_nodes or time.monotonic() > deadline:
            return Pods(ready, {node: _problem(api, namespace, pods.get(node)) for node in missing})
        time.sleep(scale_for_nodes(INTERVAL, len(nodes)))


def start_replica(stage: Sandbox, image: str, nodes: Sequence[str], scale: float) -> str:
    """Create a Deployment whose pod may run on some of `nodes`, and wait. Return "ready", or else what is missing."""
    api, namespace, selector = stage.api, stage.namespace, f"app={manifests.REPLICA}"
    stage.create(manifests.on_nodes(nodes[:MAX_CONCURRENT], manifests.replica(image)))
    list_pods = partial(api.items, f"{NAMESPACES}/{namespace}/pods", labelSelector=selector)
    if pods := poll(list_pods, PODS_SECONDS * scale, INTERVAL, until=lambda pods: any(map(is_ready, pods))):
        return "ready" if any(map(is_ready, pods)) else _problem(api, namespace, pods[0])
    for item in api.items(f"/apis/apps/v1/namespaces/{namespace}/replicasets", labelSelector=selector):
        stated = (f": {condition['message']}" for condition in item["status"].get("conditions", ()))
        return "its ReplicaSet has no pod" + "".join(stated)
    return "it has no ReplicaSet"


def _parse_pod(pod: Object) -> Pod:
    address6 = next((entry["ip"] for entry in pod["status"].get("podIPs", ()) if ":" in entry["ip"]), "")
    return Pod(pod["metadata"]["name"], pod["status"]["podIP"], address6)


def _node_of(pod: Object) -> str:
    """The node that a DaemonSet's pod is meant for, also before it is scheduled there."""
    if "nodeName" in pod["spec"]:
        return str(pod["spec"]["nodeName"])
    affinity = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    return str(affinity["nodeSelectorTerms"][0]["matchFields"][0]["values"][0])


def _problem(api: Kube, namespace: str, pod: Object | None) -> str:
    """Why a pod is not ready: its latest warning event, else its status."""
    if pod is None:
        return "the node has no pod: is kube-controller-manager healthy?"
    selector = f"involvedObject.name={pod['metadata']['name']},type=Warning"
    warnings = api.items(f"{NAMESPACES}/{namespace}/events", fieldSelector=selector)
    return str(warnings[-1]["message"]) if warnings else pod_state(pod)


def pod_state(pod: Object) -> str:
    """Why a pod is not ready, according to its status."""
    for status in pod["status"].get("containerStatuses", ()):
        state = status["state"].get("waiting") or status["state"].get("terminated")
        if state:
            return ": ".join(part for part in (state["reason"], state.get("message")) if part)
    messages = [item["message"] for item in pod["status"].get("conditions", ()) if item.get("message")]
    if messages:
        return str(messages[0])
    placed = "nodeName" in pod["spec"]
    return (
        f"the pod is {pod['status'].get('phase', 'unknown')}" if placed else "not scheduled: is kube-scheduler healthy?"
    )
