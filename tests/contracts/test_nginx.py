"""nginx in front of applications, with the configuration that `up` writes: slow nodes, dead nodes and SNI."""

import http.client
import os
import re
import shutil
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from kbootstrap.components.endpoint.edge import CONFIG, DIRECTORY, LOGS, ROTATION, RUNTIME, edge
from kbootstrap.model.cluster import Host, Role
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from tests.support.golden.contexts import cluster, ctx
from tests.support.local_host import shell
from tests.support.waiting import until

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
LOGROTATE = shutil.which("logrotate", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
pytestmark = pytest.mark.skipif(NGINX is None, reason="nginx is not installed")

NET = f"127.{os.getpid() >> 8 & 127 | 128}.{os.getpid() & 255}"
"""Each process has addresses of its own, so that ports can be the real ones."""
VIP = f"{NET}.100"
PORT_OFFSET = 18000
"""Added to ports 80 and 443, which only root may use."""
NODE_PORT = 30080


@dataclass
class Node:
    """A node with the application at its NodePort."""

    number: int
    names: tuple[str, ...] = ()
    """If set, the node serves TLS, and only for these names."""
    requests: list[str] = field(default_factory=list)
    clients: set[str] = field(default_factory=set)
    address: str = field(init=False)

    def __post_init__(self) -> None:
        self.address = f"{NET}.{self.number}"

    @contextmanager
    def running(self, certificate: Path) -> Iterator[None]:
        """Responds with its address; /slow takes two seconds."""
        node = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                node.requests.append(f"{self.command} {self.path}")
                node.clients.add(self.client_address[0])
                if self.path == "/slow":
                    time.sleep(2)
                with suppress(OSError):
                    self.send_response(200)
                    self.end_headers()
                    self.wfile.write(node.address.encode())

            do_POST = do_GET  # noqa: N815 - the name that the server looks for

            def log_message(self, format: str, *args: object) -> None: ...

        class Server(ThreadingHTTPServer):
            def handle_error(self, request: object, client_address: object) -> None: ...

        server = Server((self.address, NODE_PORT), Handler)
        if self.names:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate, certificate.with_suffix(".key"))
            context.sni_callback = lambda _socket, name, _context: (
                None if name in self.names else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
            )
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
            server.server_close()


@dataclass(frozen=True)
class Edge:
    """A load balancer's nginx that runs in a temporary directory."""

    directory: Path

    def ask(self, name: str, path: str = "/", method: str = "GET", *, tls: bool = False) -> tuple[int, str]:
        """The status and body of the response."""
        connection = http.client.HTTPConnection(VIP, (443 if tls else 80) + PORT_OFFSET, timeout=10)
        connection.connect()
        if tls:
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        try:
            connection.request(method, path, headers={"Host": name})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def here(self, text: str) -> str:
        """Rewrite a host's configuration for this directory."""
        for path, name in ((DIRECTORY, "config"), (RUNTIME, "run"), (LOGS, "log")):
            text = text.replace(str(path), f"{self.directory}/{name}")
        return re.sub(rf"(listen {VIP}):(80|443)\b", lambda found: f"{found[1]}:{int(found[2]) + PORT_OFFSET}", text)


@contextmanager
def served(nodes: tuple[Node, ...], *running: Node, **application: object) -> Iterator[Edge]:
    """Serve the application `shop` from these nodes, of which only some are running. Stops everything on exit."""
    assert NGINX is not None
    members = (
        Host("cp1", IPv4Address(f"{NET}.1"), frozenset({Role.CONTROL_PLANE, Role.ETCD})),
        Host("lb1", IPv4Address(f"{NET}.91"), frozenset({Role.LOAD_BALANCER})),
        *(Host(f"w{node.number}", IPv4Address(node.address), frozenset({Role.WORKER})) for node in nodes),
    )
    shop = {"protocol": "http", "server_names": ["shop.example.com"], "node_port": NODE_PORT, "timeout_seconds": 9}
    settings = {"endpoint": {"mode": "external", "vip": "198.18.0.100"}, "applications": {"shop": shop | application}}
    with ExitStack() as stack:
        # Not pytest's own directory, which nginx's workers cannot access.
        at = Path(stack.enter_context(TemporaryDirectory()))
        at.chmod(0o755)
        here = Edge(at)
        certificate = at / "shop.crt"
        make_certificate(certificate)
        files = {Path("/shop.crt"): certificate.read_bytes(), Path("/shop.key"): (at / "shop.key").read_bytes()}
        steps = edge(replace(ctx(cluster(members, settings), "lb1"), files=files))
        for name in ("config", "run"):
            (at / name).mkdir()
        for step in steps:
            if isinstance(step, Directory) and step.path == LOGS:
                directory = at / "log"
                directory.mkdir()
                shell(f"chown {step.owner}:{step.group} {directory}; chmod {step.mode:o} {directory}")
            elif isinstance(step, Command) and str(LOGS) in step.script:
                assert not shell(here.here(step.unless)).ok
                shell(here.here(step.script), "-eu")
                assert shell(here.here(step.unless)).ok or os.getuid() != 0
            elif isinstance(step, File) and (step.path.is_relative_to(DIRECTORY) or step.path == ROTATION):
                (at / "config" / step.path.name).write_text(
                    here.here(step.content.decode().replace("198.18.0.100", VIP).replace("127.0.0.1:", f"{NET}.2:"))
                )
        for node in running:
            stack.enter_context(node.running(certificate))
        process = subprocess.Popen([NGINX, "-c", f"{at}/config/{CONFIG.name}", "-g", "daemon off;"])
        stack.callback(process.wait, 10)
        stack.callback(process.terminate)
        until(lambda: process.poll() is not None or (at / "run/nginx.pid").exists())  # all ports listen by then
        assert process.poll() is None
        yield here


def make_certificate(path: Path) -> None:
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", "/CN=shop.example.com", "-out", str(path), "-keyout", str(path.with_suffix(".key"))]
    subprocess.run(command, check=True, capture_output=True)


def nodes(**more: tuple[str, ...]) -> tuple[Node, Node, Node]:
    return Node(21, **more), Node(22, **more), Node(23, **more)


HTTPS: Mapping[str, object] = {"protocol": "https", "certificate": "/shop.crt", "key": "/shop.key"}


@pytest.mark.parametrize("protocol", ["http", "tls"])
def test_nodes_are_reached_from_the_address_that_they_admit(protocol: str) -> None:
    """The kernel would choose 127.0.0.1."""
    node = Node(21, names=("shop.example.com",) if protocol == "tls" else ())
    with served((node,), node, protocol=protocol) as proxy:
        assert proxy.ask("shop.example.com", tls=protocol == "tls")[0] == 200
    assert node.clients == {f"{NET}.91"}


def test_a_slow_request_is_sent_to_one_node_only() -> None:
    shop = nodes()
    with served(shop, *shop, timeout_seconds=1) as proxy:
        assert proxy.ask("shop.example.com", "/slow")[0] == 504
    assert [request for node in shop for request in node.requests] == ["GET /slow"]


def test_slow_requests_do_not_block_other_clients() -> None:
    shop = nodes()
    with served(shop, *shop, timeout_seconds=1) as proxy, ThreadPoolExecutor() as pool:
        slow = [pool.submit(proxy.ask, "shop.example.com", "/slow") for _ in range(6)]
        assert {one.result()[0] for one in slow} == {504}
        assert {node.requests.count("GET /slow") for node in shop} == {2}, "all nodes have failed by nginx's count"
        assert [proxy.ask("shop.example.com")[0] for _ in range(12)] == [200] * 12


def test_nodes_that_refuse_connections_or_time_out_are_skipped() -> None:
    """This also applies to a POST."""
    up, refuses, silent = nodes()
    with socket.create_server((silent.address, NODE_PORT), backlog=0), ExitStack() as stack:
        for _ in range(2):  # its queue is full: further connections get no answer
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex((silent.address, NODE_PORT))
        with served((silent, refuses, up), up) as proxy:
            answers = [proxy.ask("shop.example.com", method=method) for method in ("GET", "POST") * 4]
    assert answers == [(200, up.address)] * 8


def test_many_nodes_are_supported() -> None:
    """They need space in the shared memory of nginx's workers."""
    with served(tuple(Node(number) for number in range(101, 251))):
        pass


def test_a_tls_backend_receives_the_requested_server_name() -> None:
    names = ("shop.example.com", "www.shop.example.com")
    shop = nodes(names=names)
    with served(shop, *shop, **HTTPS, backend="https", server_names=names) as proxy:
        assert [proxy.ask(name, tls=True)[0] for name in names * 4] == [200] * 8


def test_a_wildcard_matches_one_label() -> None:
    shop = nodes()
    with served(shop, *shop, **HTTPS, server_names=["*.example.com", "example.org"], redirect=False) as proxy:
        for name in ("a.example.com", "a-1.example.com", "example.org"):
            assert proxy.ask(name, tls=True)[0] == 200
        for name in ("a.b.example.com", "example.com", "a.examplexcom", "a.example.org"):
            with pytest.raises(ssl.SSLError, match="UNRECOGNIZED_NAME"):
                proxy.ask(name, tls=True)


@pytest.mark.skipif(LOGROTATE is None or os.getuid() != 0, reason="needs logrotate, and root for a second user")
def test_requests_are_logged_after_a_rotation() -> None:
    assert LOGROTATE is not None
    shop = nodes()
    with served(shop, *shop) as proxy:
        log = proxy.directory / "log/access.log"
        for number in range(3):
            proxy.ask("shop.example.com", f"/{number}")
            until(lambda wanted=f'"GET /{number} ': wanted in log.read_text())
            assert len(log.read_text().splitlines()) == 1
            state = proxy.directory / "state"
            done = subprocess.run(
                [LOGROTATE, "--force", "--state", state, proxy.directory / "config" / ROTATION.name],
                capture_output=True,
                text=True,
                check=False,
            )
            assert (done.returncode, done.stderr) == (0, "")
            time.sleep(0.2)  # for the workers to open the new file
        assert {one.stat().st_mode & 0o777 for one in log.parent.iterdir()} == {0o640}
