"""Probe a cluster: deploy what the probes need, start them, and clean up afterward."""

import json
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.kube.access import CLUSTER_CA, issue_credentials
from kbootstrap.kube.client import Client
from kbootstrap.kube.tls import Credentials
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.edge import applications_of
from kbootstrap.model.sections.addons import cluster_wide_controllers
from kbootstrap.model.sections.applications import HTTP_PORT, IngressController
from kbootstrap.model.versions import Version
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.probes import kinds
from kbootstrap.probes.application import (
    HOST,
    PREFIX,
    Application,
    ProbeNamespace,
    await_address,
    create_api,
    deployed_application,
    fit_to_nodes,
    wait_until_responding,
)
from kbootstrap.probes.application import NAME as APPLICATION
from kbootstrap.probes.application import PATH as APPLICATION_PATH
from kbootstrap.probes.cluster import applications, etcd_writes
from kbootstrap.probes.cluster.cleanup import delete_probe_objects
from kbootstrap.probes.cluster.image import serve_image
from kbootstrap.probes.cluster.pod import Deployed, PodPace, client_node, probe_from_pod
from kbootstrap.probes.cluster.routes import TUNNEL_RATE, Entry, Origin, Routes
from kbootstrap.probes.ledger import ReadBack, build_ledger
from kbootstrap.probes.pace import ramp_up
from kbootstrap.probes.process import probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.spec import (
    COUNT_SECONDS,
    KEEP_ALIVE_CONNECTIONS,
    RATE,
    REQUEST_TIMEOUT,
    Probe,
    ReplicaCount,
    Spec,
    Target,
    Watch,
)
from kbootstrap.probes.throttle import MIN_RATE
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

USER = CertificateSpec("kbootstrap-probe", ("system:masters",), client=True)
"""The probes' identity in the audit log. The group bypasses RBAC."""

CONFIG_MAP = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{name}"}})

WRITE_NEW_RATE = 10.0
"""Maximum requests per second of the most expensive probe: a write with its own TLS handshake (about 10 ms of CPU
across the hosts). Other probes cover writes and new connections separately at the full rate, so workers do not send
this one."""

Reader = Callable[[ProbeNamespace], Iterable[str]]
"""Reads the names of the write probes' objects from a source such as an etcd member. Raises KbootstrapError."""


@dataclass(frozen=True, slots=True)
class ProbeSettings:
    """Probe options; the defaults suit an upgrade.

    `rate` is the maximum requests per second of each probe: probes start lower and ramp up if the cluster sustains it.
    `timeout` is a request's timeout in seconds. The test application is requested on each node in turn or, if `entry`
    is "endpoint", at the cluster's endpoint, which routes around a failed host, for example by moving the VIP.
    `samples` is a directory for saving every sample. `through` names the host for any SSH tunnels (default: a worker).

    `watch` adds one long-running watch that reports every write. `etcd` adds direct writes to etcd. `worker_rate` has
    a worker send the same requests at that rate. `readers` are named sources, besides the API, in which to look for
    the acknowledged writes.

    `fault_hosts` returns the hosts where a fault will be injected. It is called once the application runs, before the
    first request. If there are alternatives, no requests are sent from these workers or to these etcd members.
    `drains` are the batches of nodes that will be drained together.
    """

    rate: float = RATE
    needed_rate: float = 0.0
    """The rate that resolves the shortest outage of interest. If it is sustained, it is kept even without headroom."""
    keep_resolution: bool = False
    """Whether measuring matters more than relieving saturated hosts, as in a drill, whose fault delays responses."""
    count_seconds: float = COUNT_SECONDS
    timeout: float = REQUEST_TIMEOUT
    entry: Entry = "nodes"
    samples: Path | None = None
    through: str = ""
    watch: bool = False
    etcd: bool = False
    etcd_rate: float = 0.0
    """A constant rate for the direct writes to etcd, without ramp-up or backoff; 0 paces them like the other probes."""
    worker_rate: float = 0.0
    fault_hosts: Callable[[], Collection[str]] = tuple
    drains: Sequence[Collection[str]] = ()
    readers: Mapping[str, Reader] = field(default_factory=dict)
    address_pool: str = ""
    """The pool of MetalLB at whose address the application is requested too."""
    pod: PodPace | None = None
    """The pace of the probes from a pod; None for no such probes."""


@contextmanager
def probe_cluster(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, settings: ProbeSettings | None = None
) -> Iterator[Recording]:
    """Probe the cluster for the duration of the context. Afterward, `Recording.observation` is complete.

    Pass `recording.watch(emit)` to the operation, so that its phases appear on the same timeline. Everything deployed
    for probing is removed on exit. The caller holds the cluster lock. Setup errors are raised; errors during cleanup
    are in the recording or reported through `emit`.
    """
    settings = settings or ProbeSettings()
    with ExitStack() as stack:
        routes = Routes(cluster, connections, settings.through, stack)
        deployed = deploy_application(routes, settings, emit)
        api, application, stage = deployed.api, deployed.application, deployed.stage
        endpoint = deployed.endpoint
        ports = routes.to_application(settings.entry, stage.node_port)
        scale = cluster.settings.timeouts.scale
        # Never through a tunnel: a node would translate the address itself.
        public = [Target(await_address(api, stage, scale), HTTP_PORT)] if settings.address_pool else []
        wait_until_responding([*ports, *public], application.path, scale)
        if routes.tunnelled:
            settings = replace(settings, rate=min(settings.rate, TUNNEL_RATE))
        hurt = settings.fault_hosts()
        here = Origin(endpoint, tuple(ports))
        worker = routes.from_worker(here, hurt) if settings.worker_rate else None
        probes = (
            *_request_probes(here, stage, settings.rate),
            *(_request_probes(worker, stage, settings.worker_rate) if worker else ()),
            *(_etcd_probe(routes, hurt, stage, settings, emit) if settings.etcd else ()),
            *(
                Probe(kinds.LOAD_BALANCER, (target,), APPLICATION_PATH, secure=False, rate=settings.rate)
                for target in public
            ),
            *_ipv6_probes(routes, stage, settings.rate),
            *_ingress_probes(routes, settings, emit),
            *applications.probes(routes, settings.rate, emit),
        )
        spec = Spec(
            samples="",
            credentials=api.access.credentials,
            probes=probes,
            replicas=ReplicaCount(endpoint, stage.pods, settings.count_seconds),
            watch=Watch(endpoint, stage.objects) if settings.watch else None,
            timeout=settings.timeout,
            limit=min(settings.rate, MIN_RATE),
            keep_resolution=settings.keep_resolution,
        )
        names = tuple(probe.name for probe in probes)
        recording = Recording(
            names, replicas_wanted=application.ready_always, locations=_timing_note(worker) if worker else ""
        )
        # These run in reverse order after the prober has stopped: read its objects back, then delete them.
        stack.callback(_delete_writes, routes, hurt, stage, recording, emit)
        stack.callback(_read_back, recording, api, settings.readers, stage)
        if settings.pod:
            node = client_node(cluster, connections.keys() - {*hurt})
            pace = replace(settings.pod, rate=min(settings.pod.rate, settings.rate))
            stack.enter_context(probe_from_pod(deployed, node, pace, recording, emit))
        stack.enter_context(probing(spec, recording, settings.samples))
        ramp_up(recording, settings.rate, settings.needed_rate)
        rates = ", ".join(f"{probe.name} {1 / probe.interval(0, recording.limit):g}/s" for probe in probes)
        emit(Note(f"probing through {endpoint.host}: {rates}"))
        yield recording


def deploy_application(routes: Routes, settings: ProbeSettings, emit: Sink) -> Deployed:
    """Deploy the probe application until the stack of `routes` closes. Raises KbootstrapError."""
    cluster, connections, stack = routes.cluster, routes.connections, routes.stack
    endpoint = routes.endpoint()
    credentials = issue_credentials(_control_plane(cluster, connections), CLUSTER_CA, USER, cluster.endpoint_host)
    api = create_api(endpoint, credentials)
    nodes = api.get(NODES, resourceVersion="0")["items"] or ()
    application = fit_to_nodes(_application(cluster, connections, emit), nodes, settings.drains)
    application = replace(application, address_pool=settings.address_pool)
    if not application.ready_always and settings.drains:
        emit(Note("no other node can take the pods of a drained one: applications will be down", level="warning"))
    stage = stack.enter_context(deployed_application(api, application, f"{PREFIX}-{secrets.token_hex(3)}", emit))
    return Deployed(routes, endpoint, api, application, stage)


def _control_plane(cluster: Cluster, connections: Mapping[str, Connection]) -> Connection:
    """The connection to the first reachable control-plane host."""
    connection = next((connections[host.name] for host in cluster.control_planes if host.name in connections), None)
    if connection is None:
        raise Unreachable("cannot start the probes: no control-plane host can be reached to read the cluster CA from")
    return connection


def _application(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> Application:
    """Import the test image on every reachable node, and return the application under test."""
    with serve_image(cluster, connections, emit) as image:
        on_all(
            {node.name: connections[node.name] for node in cluster.nodes if node.name in connections},
            lambda _, connection: image.import_on(connection),
        )
    others = tuple(node.name for node in cluster.nodes if node.name not in connections)
    classes = tuple(_open_controllers(cluster))
    can_sleep = cluster.kubernetes >= Version(1, 30, 0)
    return Application(image.reference, can_sleep=can_sleep, ingress_classes=classes, avoided_nodes=others)


def _request_probes(origin: Origin, stage: ProbeNamespace, rate: float) -> Iterator[Probe]:
    """The probes that send API and application requests from one origin."""

    def probe(kind: str, path: str, kept: int = 0, body: str = "", rate: float = rate) -> Probe:
        return Probe(
            kinds.probe_name(kind, origin.host), (origin.endpoint,), path, connections=kept, body=body, rate=rate
        )

    application = kinds.probe_name(APPLICATION, origin.host)
    yield probe("api-new", stage.read)
    yield probe("api-kept", stage.read, KEEP_ALIVE_CONNECTIONS)
    if not origin.host:
        yield probe("write-new", stage.objects, body=CONFIG_MAP, rate=min(rate, WRITE_NEW_RATE))
    yield probe("write-kept", stage.objects, KEEP_ALIVE_CONNECTIONS, CONFIG_MAP)
    yield Probe(application, origin.ports, APPLICATION_PATH, secure=False, rate=rate)


def _ipv6_probes(routes: Routes, stage: ProbeNamespace, rate: float) -> Iterator[Probe]:
    """Yield a probe of the API at its IPv6 VIP, if it has one."""
    endpoint = routes.cluster.settings.endpoint
    if endpoint.vip6:
        target = routes.to_address(str(endpoint.vip6), endpoint.port)
        yield Probe(kinds.probe_name("api-new", kinds.IPV6), (target,), stage.read, rate=rate)


def _open_controllers(cluster: Cluster) -> Mapping[str, IngressController]:
    """The ingress controllers whose NodePorts accept this machine. The others are probed through their applications."""
    controllers = cluster_wide_controllers(cluster.settings.addons)
    return {name: one for name, one in controllers.items() if not applications_of(cluster, name)}


def _ingress_probes(routes: Routes, settings: ProbeSettings, emit: Sink) -> Iterator[Probe]:
    """Probes of the application by hostname, at each ingress controller's NodePort. They share the rate."""
    controllers = _open_controllers(routes.cluster)
    by_description = {
        f"the ingress controller {name}": Probe(
            kinds.probe_name(kinds.INGRESS, name),
            tuple(routes.to_application(settings.entry, controller.node_port)),
            APPLICATION_PATH,
            secure=False,
            rate=settings.rate / len(controllers),
            credentials=Credentials(HOST, ""),
        )
        for name, controller in controllers.items()
    }
    return applications.responding_probes(by_description, emit)


def _timing_note(origin: Origin) -> str:
    """A note on how to interpret the timings of probes from a worker."""
    return (
        f"{origin.host} probes too, through SSH: times are measured on this machine and include a round trip"
        f" (a command took at most {origin.round_trip * 1000:.0f} ms)"
    )


def _etcd_probe(
    routes: Routes, hurt: Collection[str], stage: ProbeNamespace, settings: ProbeSettings, emit: Sink
) -> Iterator[Probe]:
    """Yield the probe that writes directly to etcd, if a member stays reachable throughout."""
    cluster, connections = routes.cluster, routes.connections
    if targets := etcd_writes.write_targets(cluster, routes, hurt):
        credentials = etcd_writes.apiserver_credentials if layout_of(cluster).tool else etcd_writes.credentials
        client = credentials(_control_plane(cluster, connections))
        etcd = etcd_writes.etcd_client(cluster, connections, hurt)
        lease = routes.stack.enter_context(etcd_writes.grant_lease(etcd, emit))
        probe = etcd_writes.probe(targets, client, stage, lease, settings.etcd_rate or settings.rate)
        yield replace(probe, throttled=not settings.etcd_rate)


def _delete_writes(
    routes: Routes, hurt: Collection[str], stage: ProbeNamespace, recording: Recording, emit: Sink
) -> None:
    if any(member.name in routes.connections for member in routes.cluster.etcd_members):
        etcd = etcd_writes.etcd_client(routes.cluster, routes.connections, hurt)
        delete_probe_objects(etcd, stage, recording.samples().tracks, emit)


def _read_back(recording: Recording, api: Client, readers: Mapping[str, Reader], stage: ProbeNamespace) -> None:
    """Record which acknowledged writes are still stored: check the API for its own writes, and each reader for all."""
    recording.ledgers = (
        _compare_writes(recording, kinds.API_WRITES, "the API", lambda stage: api.names(stage.objects), stage),
        *(_compare_writes(recording, kinds.WRITES, where, reader, stage) for where, reader in readers.items()),
    )


def _compare_writes(
    recording: Recording, probes: Sequence[str], where: str, reader: Reader, stage: ProbeNamespace
) -> ReadBack:
    """Compare the probes' acknowledged writes with the names that `reader` finds. A read error is in the result."""
    written = build_ledger([track for track in recording.samples().tracks if kinds.kind_of(track.name) in probes])
    try:
        return written.compare(set(reader(stage)), where)
    except KbootstrapError as error:
        return written.unreadable(where, str(error))
