"""Probing end to end, against a server that simulates the API and the application."""

import json
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kbootstrap.errors import Unreachable
from kbootstrap.events import Event
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import Addons
from kbootstrap.model.sections.settings import Endpoint, Settings
from kbootstrap.pki import paths
from kbootstrap.probes.application import HOST, manifests
from kbootstrap.probes.cluster import probing, routes
from kbootstrap.probes.cluster.image import Image
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.reports.summary import summarize
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster
from tests.support.probes.nodes import CONTROL_PLANE, node
from tests.support.probes.server import OK, Reaction, Request, Server, answer, serving
from tests.support.settings.applications import behind_traefik

POD = {"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
SETTINGS = ProbeSettings(rate=20)

HERE, NOBODY = IPv4Address("127.0.0.1"), IPv4Address("127.0.0.2")
"""An address with listening servers, and one without."""


@dataclass
class FakeCluster:
    """Keeps what is created; forgets every object whose name is in `loses`; has `ready` replicas."""

    port: int
    loses: frozenset[str] = frozenset()
    ready: int = 2
    objects: list[str] = field(default_factory=list)
    deleted: set[str] = field(default_factory=set)

    def __call__(self, request: Request) -> Reaction:
        path = urlsplit(request.path).path
        if request.method == "POST":
            self.objects.append(json.loads(request.body)["metadata"]["name"])
            return Reaction(answer("201 Created"))
        if request.method == "PATCH":
            made = json.loads(request.body)
            if made["kind"] == "Service":
                made["spec"]["ports"][0]["nodePort"] = self.port
            return json_response(made)
        if request.method == "DELETE":
            self.deleted.add(path)
            return OK
        if path in self.deleted:
            return Reaction(answer("404 Not Found"))
        if path.endswith("/nodes"):
            return json_response({"items": [node("cp1", CONTROL_PLANE), node("w1")]})
        if path.endswith("/pods"):
            return json_response({"items": [POD] * self.ready})
        if path.endswith("/configmaps"):
            kept = [{"metadata": {"name": name}} for name in self.objects if name not in self.loses]
            return json_response({"items": kept, "metadata": {}})
        return json_response({"items": None, "metadata": {}})


def json_response(value: object) -> Reaction:
    return Reaction(answer(body=json.dumps(value).encode()))


@dataclass
class World:
    """A cluster of one control-plane host and a worker, both this machine."""

    cluster: Cluster
    played: FakeCluster
    api: Server
    web: Server
    connections: dict[str, FakeConnection]
    events: list[Event] = field(default_factory=list)


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    with serving(tmp_path, names=(HERE, NOBODY)) as api, serving(tmp_path, plain=True) as web:
        hosts = {host.name: replace(host, address=HERE) for host in cluster().hosts if host.name in ("cp1", "w1")}
        settings = Settings(endpoint=Endpoint(mode="external", address="127.0.0.1", port=api.target.port))
        connections = {name: FakeConnection(name) for name in hosts}
        files = {str(paths.CA_CERTIFICATE): api.ca.certificate, str(paths.CA_KEY): api.ca.key}
        connections["cp1"].files.update(files)
        connections["cp1"].expect(re.compile(".*etcdctl .* del --prefix /registry/configmaps/kbootstrap-probe-.*"), "0")
        played = FakeCluster(web.target.port)
        api.react = played
        monkeypatch.setattr(probing, "serve_image", no_image)
        monkeypatch.setattr(probing, "ramp_up", lambda recording, ceiling, _needed: recording.set_limit(ceiling))
        monkeypatch.setattr(routes, "KUBELET_PORT", web.target.port)
        monkeypatch.setattr(routes.Routes, "open_isolated", at_once)
        yield World(replace(cluster(settings), hosts=tuple(hosts.values())), played, api, web, connections)


def at_once(_: object, host: Host, remotes: Sequence[tuple[str, int]]) -> tuple[int, ...]:
    """The worker is this machine: its ports are here already."""
    assert (host.name, {address for address, _ in remotes}) == ("w1", {str(HERE)})
    return tuple(port for _, port in remotes)


@contextmanager
def no_image(*_: object) -> Iterator[Image]:
    yield Image("agnhost")


def run(world: World, settings: ProbeSettings = SETTINGS) -> Recording:
    with probe_cluster(world.cluster, world.connections, world.events.append, settings) as recording:
        time.sleep(1.0)
    return recording


def test_no_fault_means_no_failed_requests(world: World) -> None:
    recording = run(world)
    found = summarize(recording.observation())
    assert found.problems == ()
    assert {probe.name: probe.requests > 2 for probe in found.probes} == dict.fromkeys(
        ("api-new", "api-kept", "write-new", "write-kept", "application"), True
    )
    (verdict,) = found.ledgers
    assert (verdict.where, verdict.good, verdict.acknowledged) == ("the API", True, len(world.played.objects))
    assert found.replicas is not None
    assert (found.replicas.lowest, found.replicas.wanted) == (2, 1)
    assert len([path for path in world.played.deleted if path.count("/") == 4]) == 1
    swept = [command.rpartition("/")[2] for command in world.connections["cp1"].commands if "registry" in command]
    assert swept == ["write-new-0000", "write-kept-0000"]
    assert [event.text for event in world.events] == [  # type: ignore[union-attr]
        "probing through 127.0.0.1: api-new 20/s, api-kept 20/s, write-new 10/s, write-kept 20/s, application 20/s"
    ]


def test_probes_start_at_the_lowest_rate(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    ceilings: list[float] = []
    monkeypatch.setattr(probing, "ramp_up", lambda _recording, ceiling, _needed: ceilings.append(ceiling))
    recording = run(world, ProbeSettings())
    limits = [limit for _, limit in recording.samples().limits]
    assert (ceilings, limits[0], max(limits)) == ([50], 5, 5)  # a busy machine lowers it further


def test_a_controller_behind_the_load_balancers_is_not_probed_at_its_node_port() -> None:
    addons = {"traefik": {"instances": {"own": {"http_port": 30108, "https_port": 30143}}}}
    assert [*probing._open_controllers(behind_traefik(addons=addons))] == ["traefik-own"]


def test_application_is_probed_through_each_ingress_controller(world: World) -> None:
    port, other = world.web.target.port, {"https_port": 2, "http_port": 3, "namespaces": ["shop"]}
    addons = {"traefik": {"http_port": port, "https_port": 1, "instances": {"shop": other}}}
    settings = world.cluster.settings.model_copy(update={"addons": Addons.model_validate(addons)})
    world.cluster = replace(world.cluster, settings=settings)
    found = summarize(run(world).observation())
    assert found.problems == ()
    assert [probe.name for probe in found.probes if probe.requests][5:] == ["ingress.traefik"]
    assert HOST in {request.host for request in world.web.requests}


def test_lost_write_is_reported(world: World) -> None:
    world.played.loses = frozenset({"write-kept-0000003"})
    (problem,) = summarize(run(world).observation()).problems
    assert problem == "1 acknowledged writes are not in the API, such as write-kept-0000003"


def test_writes_are_also_checked_with_extra_readers(world: World) -> None:
    def unreachable(_: object) -> list[str]:
        raise Unreachable("no route to host")

    readers = {
        "etcd on cp1": lambda _: world.played.objects,
        "etcd on cp2": unreachable,
        "etcd on cp3": lambda _: ["other"],
    }
    verdicts = run(world, replace(SETTINGS, readers=readers)).ledgers
    assert [(verdict.where, verdict.good) for verdict in verdicts] == [
        ("the API", True),
        ("etcd on cp1", True),
        ("etcd on cp2", False),
        ("etcd on cp3", False),
    ]


def test_violated_disruption_budget_is_detected(world: World) -> None:
    world.played.ready = 0
    assert summarize(run(world).observation()).problems == ("the application had 0 ready replicas; its budget is 1",)


def test_everything_is_removed_and_reported_when_the_operation_fails(world: World) -> None:
    recording = None
    with pytest.raises(ZeroDivisionError):  # noqa: SIM117
        with probe_cluster(world.cluster, world.connections, world.events.append, SETTINGS) as recording:
            time.sleep(0.5)
            raise ZeroDivisionError
    assert recording is not None
    assert recording.ledgers[0].good
    assert recording.samples().tracks[0].requests > 0
    assert world.played.deleted


def test_tunnels_through_a_worker_without_a_direct_route(world: World) -> None:
    endpoint = Endpoint(mode="external", address=str(NOBODY), port=1)
    far = tuple(replace(host, address=NOBODY) for host in world.cluster.hosts)
    world.cluster = replace(world.cluster, hosts=far, settings=Settings(endpoint=endpoint))
    world.connections["w1"].ports = {
        (str(NOBODY), 1): world.api.target.port,
        (str(NOBODY), world.web.target.port): world.web.target.port,
    }
    found = summarize(run(world, ProbeSettings(rate=200)).observation())
    assert found.problems == ()
    assert found.probes[0].requests <= 2 * routes.TUNNEL_RATE


def test_local_proxy_mode_uses_a_workers_proxy(world: World) -> None:
    port = 6443
    local = Settings(endpoint=Endpoint(mode="local", port=port))
    world.cluster = replace(world.cluster, settings=local)
    world.connections["w1"].ports = {("127.0.0.1", port): world.api.target.port}
    found = summarize(run(world, ProbeSettings(rate=200)).observation())
    assert found.problems == ()
    assert found.probes[0].requests <= 2 * routes.TUNNEL_RATE


def test_application_can_be_probed_at_the_endpoint(world: World) -> None:
    down = replace(world.cluster.host("w1"), address=NOBODY)
    world.cluster = replace(world.cluster, hosts=(world.cluster.host("cp1"), down))
    assert summarize(run(world, replace(SETTINGS, entry="endpoint")).observation()).problems == ()


def test_worker_sends_the_same_requests(world: World) -> None:
    """Over SSH. Its objects have their own names, and are read back like all others."""
    world.connections["w1"].expect(":")
    recording = run(world, replace(SETTINGS, worker_rate=10.0))
    found = summarize(recording.observation())
    assert found.problems == ()
    assert {probe.name: probe.requests > 2 for probe in found.probes[5:]} == dict.fromkeys(
        ("api-new.w1", "api-kept.w1", "write-kept.w1", "application.w1"), True
    )
    assert found.ledgers[0].acknowledged == len(world.played.objects)
    assert "write-kept.w1-0000001" in world.played.objects
    assert recording.locations.startswith("w1 probes too, through SSH")


@pytest.mark.parametrize("reason", ["hurt", "unreachable"])
def test_no_requests_are_sent_from_a_worker_with_a_fault(world: World, reason: str) -> None:
    if reason == "unreachable":
        del world.connections["w1"]
    recording = run(world, replace(SETTINGS, worker_rate=10.0, fault_hosts=lambda: ("w1",) if reason == "hurt" else ()))
    assert (len(recording.observation().samples.tracks), recording.locations) == (5, "")


def test_without_a_control_plane_host_there_is_no_certificate(world: World) -> None:
    del world.connections["cp1"]
    with pytest.raises(Unreachable, match="cluster CA"):
        run(world)


@pytest.mark.parametrize(("drained", "budget"), [(("w1",), 1), (("cp1", "w1"), 0)])
def test_the_application_fits_the_nodes_in_the_api(drained: tuple[str, ...], budget: int, world: World) -> None:
    run(world, replace(SETTINGS, drains=[drained]))
    applied = [json.loads(one.body) for one in world.api.requests if one.method == "PATCH"]
    specs = {one["kind"]: one.get("spec") for one in applied}
    assert "tolerations" in specs["Deployment"]["template"]["spec"]
    assert specs["PodDisruptionBudget"]["minAvailable"] == budget
    assert ("applications will be down" in str(world.events)) == (not budget)


@pytest.mark.parametrize(("connected", "avoided"), [(("w1", "w2"), ()), (("w1",), ("w2",))])
def test_the_application_avoids_nodes_without_a_connection(
    connected: tuple[str, ...], avoided: tuple[str, ...], world: World
) -> None:
    cluster = with_workers(world.cluster)
    names = (*(host.name for host in cluster.control_planes), *connected)
    application = probing._application(cluster, dict.fromkeys(names, world.connections["w1"]), world.events.append)
    assert application.avoided_nodes == avoided
    assert ("nodeAffinity" in manifests(application)[0]["spec"]["template"]["spec"]["affinity"]) == bool(avoided)


def with_workers(cluster: Cluster) -> Cluster:
    worker: Host = cluster.host("w1")
    return replace(cluster, hosts=(*cluster.hosts, replace(worker, name="w2")))
