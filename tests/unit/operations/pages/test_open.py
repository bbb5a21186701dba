"""`kbootstrap open` through a real sshd, with stand-ins for the cluster DNS and a page on loopback."""

import http.client
import json
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler
from ipaddress import IPv4Network
from pathlib import Path
from socketserver import BaseRequestHandler, StreamRequestHandler, ThreadingTCPServer
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest

from kbootstrap.cli.arguments import options
from kbootstrap.cli.main import run
from kbootstrap.components import store_auth
from kbootstrap.errors import CheckFailed, Unreachable
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.model.sections.addons import Addons, known_addons
from kbootstrap.operations.pages import credential, forwarding, login, service
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.transport.connection import DialFailed
from kbootstrap.transport.session import SshConnection
from tests.support.golden.contexts import TOPOLOGIES, pki
from tests.support.ssh.server import Server, free_port, make_server

__all__ = ["make_server"]

DNS, SERVICE = "127.0.0.10", "127.0.0.20"
NAME = b"\x04logs\x04logs\x03svc\x07cluster\x05local\x00"


@contextmanager
def serving(address: str, handler: type[BaseRequestHandler]) -> Iterator[ThreadingTCPServer]:
    # `open` listens on the same port at 127.0.0.1, so it must be free there.
    with ThreadingTCPServer((address, free_port()), handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def stop(server: ThreadingTCPServer) -> None:
    server.shutdown()
    server.server_close()


@dataclass
class World:
    """A cluster on loopback. `meanwhile` runs in the pauses of `open`, one at a time; then comes Ctrl-C."""

    capsys: pytest.CaptureFixture[str]
    hosts: list[Host]
    dns: ThreadingTCPServer = field(init=False)
    web: ThreadingTCPServer = field(init=False)
    rcode: int = 0
    status: int = 200
    token: str = ""
    """What the page asks for."""
    queries: list[bytes] = field(default_factory=list)
    meanwhile: list[Callable[[], object]] = field(default_factory=list)
    out: str = ""
    err: str = ""

    def cluster(self) -> Cluster:
        base = TOPOLOGIES["single"]
        network = base.settings.network.model_copy(update={"services": IPv4Network("127.0.0.0/24")})
        addons = Addons.model_validate({"logs": {}, "headlamp": {}})
        settings = base.settings.model_copy(update={"network": network, "addons": addons})
        return replace(base, hosts=tuple(self.hosts), settings=settings)

    def open(self, *arguments: str) -> int:
        code = run(["open", *arguments])
        self._capture()
        return code

    def pause(self, _seconds: float) -> None:
        self._capture()
        if not self.meanwhile:
            raise KeyboardInterrupt
        self.meanwhile.pop(0)()

    def browse(self) -> None:
        url = urlsplit(self.out.splitlines()[0])
        browser = http.client.HTTPConnection(url.netloc, timeout=30)
        browser.request("GET", url.path)
        assert browser.getresponse().read() == b"page /select/vmui/"
        browser.close()

    def _capture(self) -> None:
        out, err = self.capsys.readouterr()
        self.out, self.err = self.out + out, self.err + err


@pytest.fixture
def world(
    make_server: Callable[..., Server], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[World]:
    world = World(capsys, [replace(make_server().host("cp1"), roles=frozenset({Role.CONTROL_PLANE}))])

    class Dns(StreamRequestHandler):
        def handle(self) -> None:
            question = self.rfile.read(int.from_bytes(self.rfile.read(2)))[12:]
            world.queries.append(question[:-4])
            answer = b"" if world.rcode else b"\xc0\x0c" + struct.pack("!2HIH", 1, 1, 30, 4) + socket.inet_aton(SERVICE)
            response = struct.pack("!6H", 1, 0x8500 | world.rcode, 1, bool(answer), 0, 0) + question + answer
            self.wfile.write(len(response).to_bytes(2) + response)

    class Web(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if world.token and self.headers[store_auth.HEADER] != f"Bearer {world.token}":
                self.send_response_only(401)
                self.end_headers()
            elif world.status:
                self.send_response_only(world.status)
                self.end_headers()
                self.wfile.write(f"page {self.path}".encode())

    with serving(DNS, Dns) as world.dns, serving(SERVICE, Web) as world.web:
        for addon, name in (("logs", "logs"), ("headlamp", "console")):
            pages = known_addons()[addon].pages
            monkeypatch.setitem(pages, name, pages[name].model_copy(update={"port": world.web.server_address[1]}))
        monkeypatch.setattr(service, "DNS_PORT", world.dns.server_address[1])
        monkeypatch.setattr(options, "load", lambda _inventory: world.cluster())
        monkeypatch.setattr(forwarding, "time", SimpleNamespace(sleep=world.pause))
        yield world


def dead(host: Host, name: str) -> Host:
    return replace(host, name=name, ssh=replace(host.ssh, port=free_port()))


def test_forwards_the_services_port_until_interrupted(world: World) -> None:
    port = world.web.server_address[1]
    world.meanwhile = [world.browse]
    assert world.open("logs") == 0, world.err
    assert (world.out, world.queries) == (f"http://127.0.0.1:{port}/select/vmui/\n", [NAME])
    assert world.err == "Forwarding through cp1. Press Ctrl-C to stop.\n"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), 5)


@pytest.fixture
def closed(world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """The page asks for a token, and the hosts have their CA key and their pods' tokens in `tmp_path`."""
    world.token = StoreCredential.of(pki().kubernetes.key).token
    monkeypatch.setattr(credential, "paths", SimpleNamespace(CA_KEY=tmp_path / "ca.key"))
    monkeypatch.setattr(credential, "mounted_token", lambda uid: tmp_path / f"{uid}.token")
    (tmp_path / "another-pod.token").write_text("0" * 64)
    return world


@pytest.mark.parametrize("source", ["ca.key", "store.token"])
def test_the_credential_is_added_and_never_shown(closed: World, tmp_path: Path, source: str) -> None:
    (tmp_path / source).write_text(pki().kubernetes.key.decode() if source == "ca.key" else closed.token)
    closed.meanwhile = [closed.browse]
    assert closed.open("logs", "--debug") == 0, closed.err
    assert closed.token not in closed.out + closed.err
    assert pki().kubernetes.key.decode().splitlines()[1] not in closed.err


def test_a_token_is_not_logged_before_it_is_known_as_a_secret(closed: World, tmp_path: Path) -> None:
    closed.token = "5" * 64
    (tmp_path / "store.token").write_text(closed.token)
    assert closed.open("logs", "--debug") == 0
    assert closed.token not in closed.err


def test_no_address_is_printed_without_an_accepted_credential(closed: World) -> None:
    assert (closed.open("logs"), closed.out) == (7, "")
    assert "no reachable node has a credential that the add-on logs accepts" in closed.err


def test_a_request_for_another_host_name_is_refused(world: World) -> None:
    responses = []

    def browse() -> None:
        browser = http.client.HTTPConnection(urlsplit(world.out).netloc, timeout=30)
        browser.request("GET", "/select/vmui/", headers={"Host": "site.example"})
        responses.append((response := browser.getresponse()).status)
        responses.append(response.read())

    world.meanwhile = [browse]
    assert world.open("logs") == 0
    assert responses == [403, b"`kbootstrap open` refuses this request: use the address that it has printed.\n"]


def test_json_is_one_line(world: World) -> None:
    port = free_port()
    assert world.open("logs", "--json", f"--port={port}") == 0
    [line] = world.out.splitlines()
    assert json.loads(line) == {"url": f"http://127.0.0.1:{port}/select/vmui/", "node": "cp1", "token": None}


def test_a_busy_port_is_replaced_unless_it_was_chosen(world: World) -> None:
    port = world.web.server_address[1]
    world.meanwhile = [world.browse]
    with socket.create_server(("127.0.0.1", port)):
        assert world.open("logs") == 0
        assert f"127.0.0.1:{port}: Address already in use; using port {urlsplit(world.out).port}" in world.err
        assert world.open("logs", f"--port={port}") == 3
        assert "choose another --port" in world.err


def test_works_through_a_bastion(world: World, make_server: Callable[..., Server]) -> None:
    bastion, [node] = make_server(), world.hosts
    config = bastion.directory / "ssh_config"
    config.write_text(
        f"Host bastion\n HostName 127.0.0.1\n Port {bastion.port}\n User {node.ssh.user}\n"
        f" IdentityFile {bastion.user_key}\n UserKnownHostsFile {bastion.known_hosts}\n"
        "Host 127.0.0.1\n ProxyJump bastion\n"
    )
    with node.ssh.known_hosts.open("a") as known:
        known.write(bastion.known_hosts.read_text())
    world.hosts = [replace(node, ssh=replace(node.ssh, config_file=config))]
    world.meanwhile = [world.browse]
    assert world.open("logs") == 0, world.err
    assert "direct-tcpip" in bastion.log


def test_skips_dead_hosts_and_those_without_forwarding(world: World, make_server: Callable[..., Server]) -> None:
    gone = [dead(world.hosts[0], f"cp{number}") for number in range(forwarding.NODES_AT_ONCE + 1)]
    world.hosts = [*gone, make_server(AllowTcpForwarding="no").host("w1"), make_server().host("w2")]
    world.meanwhile = [world.browse]
    assert world.open("logs") == 0, world.err
    assert "warning: cp0: " in world.err
    assert "Forwarding through w2" in world.err


def test_each_connection_retries_after_dead_pods(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    real, attempts = SshConnection.dial, []

    def every_third(*arguments: Any, timeout: float) -> object:
        attempts.append(arguments)
        if len(attempts) % 3:
            raise DialFailed("timed out")
        return real(*arguments, timeout=timeout)

    monkeypatch.setattr(SshConnection, "dial", every_third)
    world.meanwhile = [world.browse, world.browse]
    assert world.open("logs") == 0, world.err
    assert "warning" not in world.err


@pytest.mark.parametrize(
    ("damage", "code", "message"),
    [
        (lambda world: stop(world.dns), 7, "cp1: the cluster DNS does not respond"),
        (lambda world: setattr(world, "rcode", 3), 7, "the Service logs.logs.svc.cluster.local does not exist"),
        (lambda world: setattr(world, "rcode", 2), 7, "(response code 2)"),
        (lambda world: stop(world.web), 7, "no pod of the Service logs/logs is ready"),
        (lambda world: setattr(world, "status", 0), 7, "closed without a response"),
        (lambda world: setattr(world, "status", 503), 7, "responds to /select/vmui/ with status 503"),
        (lambda world: setattr(world, "status", 404), 7, "with status 404"),
        (lambda world: setattr(world, "hosts", [dead(world.hosts[0], "cp1")]), 4, "no node is reachable"),
    ],
)
def test_prints_no_address_that_does_not_respond(
    world: World, damage: Callable[[World], None], code: int, message: str
) -> None:
    damage(world)
    assert (world.open("logs"), world.out) == (code, "")
    assert message in world.err
    assert "next:" in world.err


def test_hanging_page_times_out(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "RESPONSE_SECONDS", 1.0)
    world.web.shutdown()  # the kernel still accepts connections
    assert (world.open("logs"), world.out) == (7, "")
    assert "the request timed out" in world.err


def test_sshd_without_forwarding(world: World, make_server: Callable[..., Server]) -> None:
    world.hosts = [make_server(AllowTcpForwarding="no").host("w1")]
    assert (world.open("logs"), world.out) == (4, "")
    assert "w1: sshd does not allow TCP forwarding" in world.err
    assert "AllowTcpForwarding yes" in world.err


def test_a_page_that_stops_responding_is_reported_once(world: World) -> None:
    world.meanwhile = [lambda: stop(world.web), lambda: None]
    assert world.open("logs") == 0
    assert world.err.count("warning: the page has stopped responding") == 1


def test_a_lost_connection_ends_the_command(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    real, connections = SshConnection.open, []
    monkeypatch.setattr(SshConnection, "open", lambda self: (real(self), connections.append(self)))
    world.meanwhile = [lambda: connections[0]._link.transport.sock.shutdown(socket.SHUT_RDWR)]
    assert world.open("logs") == 4
    assert "cp1: the SSH connection was lost" in world.err


def test_a_dead_node_behind_a_bastion_is_not_taken_for_a_dead_pod(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def time_out(*_arguments: object) -> None:
        raise Unreachable("sshd does not answer")

    world.meanwhile = [lambda: (stop(world.web), monkeypatch.setattr(SshConnection, "run", time_out))]
    assert world.open("logs") == 4


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("dashbord", "did you mean 'dashboards'?"),
        ("headlamp", "did you mean 'console'?"),
        ("xyz", "the pages are: console, "),
        ("alerts", "add `monitoring: {}` under `addons:`"),
        ("logs --admin", "leave out --admin"),
    ],
)
def test_wrong_input(world: World, arguments: str, message: str) -> None:
    assert world.open(*arguments.split()) == 3
    assert message in world.err


def test_lists_the_pages(world: World) -> None:
    assert world.open("--json") == 0
    enabled = {page["name"]: page["enabled"] for page in json.loads(world.out)["pages"]}
    assert (enabled["logs"], enabled["alerts"]) == (True, False)
    assert world.open() == 0
    assert ["console", "headlamp", "yes"] in [line.split()[:3] for line in world.out.splitlines()]


@pytest.mark.parametrize(("more", "account"), [([], "console-viewer"), (["--admin"], "console-admin")])
def test_console_gets_a_login_token(
    world: World, monkeypatch: pytest.MonkeyPatch, more: list[str], account: str
) -> None:
    monkeypatch.setattr(login, "kubectl", lambda arguments: f"echo {arguments}")
    assert world.open("console", *more) == 0
    assert world.out.splitlines()[1] == f"--namespace=headlamp create token {account} --duration=60m"


def test_no_url_is_printed_if_the_token_request_fails(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(login, "kubectl", lambda _arguments: "echo connection refused >&2; false")
    assert (world.open("console"), world.out) == (CheckFailed.exit_code, "")
    assert "cp1: connection refused" in world.err
