"""The watcher's keep-alive connections, with the real openssl. The fake curl stands for new connections."""

import ssl
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.company_pki import Company
from tests.unit.components.endpoint_world import World, until

pytestmark = pytest.mark.slow

A, B = "127.18.0.11", "127.18.0.12"


class Readyz(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        self.server.open += 1
        try:
            super().handle()
        finally:
            self.server.open -= 1

    def do_GET(self):
        state = self.server.state
        time.sleep(self.server.delay)
        self.close_connection = state == "closing"
        if state in ("200", "500"):
            self.wfile.write(f"HTTP/1.1 {state} Text\r\nContent-Length: 2\r\n\r\nok".encode())
        self.server.requests += 1


class Apiserver(ThreadingHTTPServer):
    state, delay, requests, open = "200", 0, 0, 0


@pytest.fixture
def watch(tmp_path):
    """Starts a watcher of two apiservers, and returns it with the second one."""
    company, tls = Company(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    company.issue("ca", None)

    def start(rounds=1000, names=f"IP:{A},IP:{B}", delays=(0, 0)):
        company.issue("server", "ca", f"subjectAltName={names}")
        tls.load_cert_chain(tmp_path / "server.crt", tmp_path / "server.key")
        servers = [stack.enter_context(Apiserver((address, 0), Readyz)) for address in (A, B)]
        for server, delay in zip(servers, delays, strict=True):
            server.delay = delay
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
        times = {"ca": tmp_path / "ca.crt", "check_timeout": 5, "keep_alive_timeout": 200, "keep_alive_rounds": rounds}
        world = stack.enter_context(World(tmp_path, (A, B), times=times))
        world.write("servers", "".join("server {}:{} max_fails=1;\n".format(*one.server_address) for one in servers))
        (tmp_path / "bin/openssl").unlink()
        world.start("watch", "1")
        return world, servers[1]

    with ExitStack() as stack:
        yield start


def curl_calls(world):
    log = world.directory / "asked"
    return log.read_text().splitlines() if log.exists() else []


def test_ready_apiservers_are_checked_without_curl(watch):
    world, server = watch()
    until(lambda: server.requests >= 3)
    assert (len(curl_calls(world)), server.open, world.states()) == (1, 1, "in in")
    world.stop()
    until(lambda: server.open == 0)


@pytest.mark.parametrize("state", ["500", "hung", "closing"])
def test_curl_decides_after_any_other_response(watch, state):
    world, server = watch()
    until(lambda: server.requests >= 1)
    world.answers(B, "500")
    server.state = state
    until(lambda: world.states() == "in unready" and server.open == 0)
    assert "--max-time 3.0 " in curl_calls(world)[1]


@pytest.mark.parametrize("delays", [(1.3, 2.6), (2.6, 1.3)])
def test_all_responses_share_one_deadline(watch, delays):
    world, _ = watch(delays=delays)
    until(lambda: len(curl_calls(world)) >= 2)
    assert "--max-time 3.0 " in curl_calls(world)[1]


def test_an_apiserver_that_refuses_only_new_connections_is_excluded(watch):
    world, server = watch(rounds=2)
    until(lambda: server.requests >= 1)
    world.answers(B, "000 Failed to connect")
    until(lambda: world.states() == "in unready" and server.open == 0)
    world.answers(B)
    until(lambda: world.states() == "in in" and server.open == 1)


def test_a_certificate_for_another_address_confirms_nothing(watch):
    world, server = watch(names=f"IP:{A}")
    until(lambda: len(curl_calls(world)) >= 2)
    assert server.requests == 0
