"""The sample application that probes request: two replicas on different hosts, a PodDisruptionBudget and a NodePort."""

import http.client
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

import yaml

from kbootstrap.errors import Advice, CheckFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.kube.client import ApiAccess, Client, Object
from kbootstrap.kube.tls import Credentials
from kbootstrap.probes.spec import Target
from kbootstrap.render.renderer import render
from kbootstrap.waiting import poll, poll_until_empty

PREFIX = "kbootstrap-probe"
LABEL = "kbootstrap.io/probe"
OWNER = "kbootstrap-probe"

NAMESPACES = "/api/v1/namespaces"

NAME = "application"
"""The name of the Deployment and the other objects, and the value of their `app` label."""

ALL_PODS = f"/api/v1/pods?labelSelector=app%3D{NAME}"
"""The API path of its pods in any namespace. Users' pods may have the same label: see `is_probe_pod`."""

PUBLIC = f"{NAME}-public"
"""The name of its Service of type LoadBalancer."""

ADDRESS_SECONDS = 30.0

READ = "read"
"""The name of the object that the read probes fetch."""

PATH = "/hostname"
"""The path that probes request from the application."""

HOST = "application.kbootstrap-probe"
"""The application's hostname at ingress controllers."""

READY_SECONDS = 150.0
"""Timeout from creation until every node's port responds; kube-proxy's rules lag behind pod readiness. If the
EndpointSlice controller finds its cache stale seven times, as after an apiserver failure on busy hosts, it retries
after 64 s (73 s were observed)."""

RETRY_SECONDS = 30.0
"""Seconds for which an API request is retried, because the cluster may still be recovering from a disruption."""
USER_AGENT = "kbootstrap-probe"

DELETE_SECONDS = 10.0
"""How long to wait for the namespaces of earlier runs to go, whose Ingresses have the same hostname."""

CONNECT_SECONDS = 2.0
INTERVAL = 0.2


@dataclass(frozen=True, slots=True)
class Application:
    """The settings of the test application that probes request.

    `ingress_classes` are the classes of the controllers that route requests to it by hostname.
    """

    image: str
    replicas: int = 2
    ready_always: int = 1
    """The PodDisruptionBudget's `minAvailable`."""
    on_control_plane: bool = False
    name: str = NAME
    public: str = PUBLIC
    path: str = PATH
    port: int = 8080
    drain_seconds: int = 5
    """The preStop delay between a pod's removal from the Service and its exit, for every kube-proxy to catch up."""
    can_sleep: bool = True
    """Whether the API accepts the `sleep` action of that delay, as it does from Kubernetes 1.30."""
    control_plane_taint: str = "node-role.kubernetes.io/control-plane"
    ingress_classes: tuple[str, ...] = ()
    host: str = HOST
    avoided_nodes: tuple[str, ...] = ()
    """The nodes that may lack the image."""
    address_pool: str = ""
    """The pool of MetalLB from which a second Service, of type LoadBalancer, gets its address."""


@dataclass(frozen=True, slots=True)
class ProbeNamespace:
    """The namespace of the test application that probes request, and the NodePort that exposes it on every node."""

    namespace: str
    node_port: int

    @property
    def objects(self) -> str:
        """The API path of the objects that the write probes create."""
        return f"{NAMESPACES}/{self.namespace}/configmaps"

    @property
    def read(self) -> str:
        """The API path that the read probes fetch."""
        return f"{self.objects}/{READ}"

    @property
    def pods(self) -> str:
        """The API path of the application's pods."""
        return f"{NAMESPACES}/{self.namespace}/pods?labelSelector=app%3D{NAME}"


def is_probe_pod(pod: Mapping[str, Any]) -> bool:
    """Whether a pod is in a namespace of the probes."""
    return bool(pod["metadata"]["namespace"].startswith(PREFIX))


def fit_to_nodes(application: Application, nodes: Sequence[Object], drains: Sequence[Collection[str]]) -> Application:
    """Adapt the application so that its budget cannot block a drain, of one node or of a batch in `drains`.

    If the untainted nodes do not suffice, it tolerates the control plane. If that does not either, it has no budget.
    """

    def survives(*tolerated: str) -> bool:
        usable = {node["metadata"]["name"] for node in nodes if _taints(node) <= {*tolerated}}
        usable -= {*application.avoided_nodes}
        return len(usable) > 1 and all(usable - {*batch} for batch in drains)

    budget = application.ready_always if survives(application.control_plane_taint) else 0
    return replace(application, on_control_plane=not survives(), ready_always=budget)


def _taints(node: Object) -> set[str]:
    """The keys of the taints that keep pods off a node. Cordoned and unready nodes have such taints too."""
    return {taint["key"] for taint in node["spec"].get("taints", ()) if taint["effect"] != "PreferNoSchedule"}


def create_api(target: Target, credentials: Credentials, retry_seconds: float = RETRY_SECONDS) -> Client:
    """Create the API client that deploys the application and reads back what the probes wrote."""
    return Client(ApiAccess(target.port, credentials, target.host), USER_AGENT, retry_seconds=retry_seconds)


@contextmanager
def deployed_application(api: Client, application: Application, namespace: str, emit: Sink) -> Iterator[ProbeNamespace]:
    """Deploy the application in its own namespace, and delete it on exit. A failed deletion is reported to `emit`.

    Leftovers of killed runs are deleted first: the caller holds the cluster lock, so no other run is probing.
    """
    stale = [f"{NAMESPACES}/{name}" for name in api.names(NAMESPACES, labelSelector=LABEL)]
    for path in stale:
        api.delete(path)
    try:
        node_port = _deploy(api, application, namespace)
        if application.ingress_classes:
            poll(lambda: not any(map(api.find, stale)), DELETE_SECONDS, INTERVAL)
        yield ProbeNamespace(namespace, node_port)
    finally:
        _remove(api, namespace, emit)


def _deploy(api: Client, application: Application, namespace: str) -> int:
    labels = {LABEL: "true", "pod-security.kubernetes.io/enforce": "restricted"}
    own = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}}
    api.apply(object_path(own), own, OWNER)
    read = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": READ}}
    applied: dict[tuple[str, str], Object] = {}
    for item in [read, *manifests(application)]:
        path = object_path({**item, "metadata": {**item["metadata"], "namespace": namespace}})
        applied[item["kind"], item["metadata"]["name"]] = api.apply(path, item, OWNER)
    return int(applied["Service", application.name]["spec"]["ports"][0]["nodePort"])


def await_address(api: Client, stage: ProbeNamespace, scale: float) -> str:
    """Return the address of the application's Service of type LoadBalancer. Raises CheckFailed if it gets none."""
    path = f"{NAMESPACES}/{stage.namespace}/services/{PUBLIC}"
    seconds = ADDRESS_SECONDS * scale
    if assigned := poll(lambda: api.get(path)["status"].get("loadBalancer", {}).get("ingress"), seconds, INTERVAL):
        return str(assigned[0]["ip"])
    raise CheckFailed(
        "the probe application's Service of type LoadBalancer got no address: its pool may have none left",
        hint="kubectl -n metallb-system logs deployment/metallb-controller",
    )


def manifests(application: Application) -> list[dict[str, Any]]:
    """Render the application's manifests."""
    return [item for item in yaml.safe_load_all(render("probes/application.yaml.j2", application)) if item]


def wait_until_responding(targets: Sequence[Target], path: str, scale: float) -> None:
    """Wait until every target has responded. Raises CheckFailed on timeout."""
    seconds, waiting = READY_SECONDS * scale, list(targets)

    def still_waiting() -> list[Target]:
        waiting[:] = [target for target in waiting if not responds(target, path)]
        return waiting

    if poll_until_empty(still_waiting, seconds, INTERVAL):
        names = ", ".join(target.name or target.host for target in waiting)
        raise CheckFailed(
            f"the probe application does not respond on {names} within {seconds:.0f} s",
            hint=Advice("are the nodes ready, and does {} pass?", "verify"),
        )


def responds(target: Target, path: str) -> bool:
    """Whether a target currently answers a plain HTTP GET of `path` with status 200."""
    try:
        with closing(http.client.HTTPConnection(target.host, target.port, timeout=CONNECT_SECONDS)) as connection:
            connection.request("GET", path)
            return connection.getresponse().status == HTTPStatus.OK
    except OSError, http.client.HTTPException:
        return False


def _remove(api: Client, namespace: str, emit: Sink) -> None:
    """Delete the namespace and its pods; its controller removes the rest. A failure is only reported."""
    path = f"{NAMESPACES}/{namespace}"
    try:
        api.delete(path)
        # The application has no clients left, so skip the grace period. The rest is deleted with the namespace.
        api.delete(f"{path}/pods", gracePeriodSeconds="0")
    except KbootstrapError as error:
        emit(Note(f"the namespace {namespace} could not be deleted: {error}", level="warning"))
