"""Probe DNS, a Service, the API and the inventory's URLs from a pod.

These probes have a prober of their own, so their failures neither slow the others down nor refuse an operation.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

import yaml

from kbootstrap.errors import CheckFailed, CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.facts.network.dns import api_service_name
from kbootstrap.facts.system.containers import find_container
from kbootstrap.kube.client import Client
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT
from kbootstrap.probes import kinds
from kbootstrap.probes.application import NAME, NAMESPACES, OWNER, PATH, Application, ProbeNamespace
from kbootstrap.probes.cluster.applications import responding_probes
from kbootstrap.probes.cluster.routes import LOOPBACK, Routes
from kbootstrap.probes.process import probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.relay import relay_command
from kbootstrap.probes.replicas import is_ready
from kbootstrap.probes.spec import REQUEST_TIMEOUT, Probe, Spec, Target
from kbootstrap.probes.throttle import IDLE_RATE, pod_limit
from kbootstrap.render.renderer import render
from kbootstrap.waiting import poll

NOT_PROBED = "nothing is probed from a pod"
START_SECONDS = 60.0
POLL_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class PodPace:
    """The highest rate of each probe from the pod, and their timeout in seconds. The defaults suit a rollout."""

    rate: float = 2.0
    timeout: float = REQUEST_TIMEOUT


@dataclass(frozen=True, slots=True)
class Deployed:
    """The probe application in its namespace, and the access to its cluster."""

    routes: Routes
    endpoint: Target
    api: Client
    application: Application
    stage: ProbeNamespace


@dataclass(frozen=True, slots=True)
class _Client:
    namespace: str
    node: str
    image: str
    name: str = "client"


def client_node(cluster: Cluster, usable: Collection[str]) -> str | None:
    """Select the pod's node among `usable`, if possible not a control-plane host."""
    nodes = sorted(cluster.nodes, key=lambda node: node.is_control_plane)
    return next((node.name for node in nodes if node.name in usable and node.name not in cluster.away), None)


@contextmanager
def probe_from_pod(
    deployed: Deployed, node: str | None, pace: PodPace, recording: Recording, emit: Sink
) -> Iterator[None]:
    """Add probes from a pod on `node` to the recording during the block. If they cannot start, only warn."""
    with ExitStack() as stack:
        try:
            if node is None:
                raise CheckFailed("no unaffected node is left for it")
            probes = _relayed_probes(deployed, node, pace, stack)
            responding = tuple(responding_probes(probes, emit))
            if not any(probe.name == kinds.RELAY for probe in responding):
                raise CheckFailed("the relay cannot be reached: sshd must allow TCP forwarding", host=node)
            own = Recording(tuple(probe.name for probe in responding))
            limit = pod_limit(recording.limit)
            spec = Spec("", deployed.api.access.credentials, responding, timeout=pace.timeout, limit=limit)
            stack.enter_context(probing(spec, own))
            recording.from_pods.append(own)
            urls = deployed.routes.cluster.settings.drills.urls
            recording.budgets = {kinds.probe_name(kinds.URL, name): url.budget_seconds for name, url in urls.items()}
            emit(Note(f"probing from a pod on {node}"))
        except KbootstrapError as error:
            emit(Note(f"{NOT_PROBED}: {error}", level="warning"))
        yield


def _relayed_probes(deployed: Deployed, node: str, pace: PodPace, stack: ExitStack) -> Mapping[str, Probe]:
    """Start the pod, its relay and the tunnels to that. Return the probes by name. Raises KbootstrapError."""
    cluster = deployed.routes.cluster
    targets, probes = zip(*_probes(deployed, pace.rate), strict=True)
    command = find_container(_start_pod(deployed, node)) + relay_command(targets, pace.timeout)
    line = stack.enter_context(deployed.routes.connections[node].hold(command))
    if not line.replace(" ", "").isdigit():
        raise CommandFailed(f"the relay into the pod's network did not start: {line}", host=node)
    remotes = [(LOOPBACK, int(port)) for port in line.split()]
    ports = deployed.routes.open_isolated(cluster.host(node), remotes)
    return {
        probe.name: replace(probe, targets=(Target(LOOPBACK, port),)) for probe, port in zip(probes, ports, strict=True)
    }


def _start_pod(deployed: Deployed, node: str) -> str:
    """Create the pod, and return its container's ID once it and the application are ready. Raises CheckFailed."""
    client = _Client(deployed.stage.namespace, node, deployed.application.image)
    manifest = yaml.safe_load(render("probes/client.yaml.j2", client))
    deployed.api.apply(object_path(manifest), manifest, OWNER)
    seconds = START_SECONDS * deployed.routes.cluster.settings.timeouts.scale

    def ready_container() -> str | None:
        ready = [*filter(is_ready, deployed.api.get(f"{NAMESPACES}/{client.namespace}/pods")["items"] or ())]
        for container in (status for pod in ready for status in pod["status"]["containerStatuses"]):
            if container["name"] == client.name and len(ready) > deployed.application.replicas:
                return str(container["containerID"].rpartition("/")[2])
        return None

    if container_id := poll(ready_container, seconds, POLL_SECONDS):
        return container_id
    raise CheckFailed(f"the pods of the namespace {client.namespace} are not ready after {seconds:.0f} s")


def _probes(deployed: Deployed, rate: float) -> Iterator[tuple[str, Probe]]:
    """Yield the relay's targets, each with its probe."""
    api, stage, settings = deployed.api, deployed.stage, deployed.routes.cluster.settings

    def service(namespace: str, name: str) -> str:
        spec = api.get(f"{NAMESPACES}/{namespace}/services/{name}")["spec"]
        return f"{spec['clusterIP']} {spec['ports'][0]['port']}"

    yield "", Probe(kinds.RELAY, (), "/", secure=False, rate=IDLE_RATE)
    yield api_service_name(settings.network.domain), Probe(kinds.POD_DNS, (), "/", secure=False, rate=rate)
    yield service(stage.namespace, NAME), Probe(kinds.POD_SERVICE, (), PATH, secure=False, rate=rate)
    yield (
        service("default", "kubernetes"),
        Probe(kinds.POD_API, (), stage.read, rate=rate, credentials=api.access.credentials),
    )
    for name, entry in settings.drills.urls.items():
        url = urlsplit(entry.url)
        host, secure = url.hostname or "", url.scheme == "https"
        path = (url.path or "/") + (f"?{url.query}" if url.query else "")
        qualified = f"{host}.{settings.network.domain}" if host.endswith(".svc") else host
        server = Credentials(host if secure else url.netloc, "")
        probe = Probe(kinds.probe_name(kinds.URL, name), (), path, secure=secure, rate=rate, credentials=server)
        yield f"{qualified} {url.port or (HTTPS_PORT if secure else HTTP_PORT)}", probe
