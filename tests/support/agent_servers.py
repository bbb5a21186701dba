"""TLS servers with a readiness endpoint, and the agent's zipapp."""

import json
import os
import ssl
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler
from ipaddress import IPv4Address
from socketserver import ThreadingTCPServer
from threading import Thread

from kbootstrap.agent.results import CheckOutcome, Result
from kbootstrap.components.agent import Job
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec

PYTHON = os.environ.get("AGENT_PYTHON", sys.executable)
CA = create_ca("kubernetes-ca", "demo", datetime.now(UTC), 365)


RESULTS = {".ERTSUL?"[index]: Result(outcome, outcome.name.lower()) for index, outcome in enumerate(CheckOutcome)}


def install(directory, name, config):
    """Write a job's files, and return its command."""
    _, zipapp, file = Job(name, directory / f"{name}.json").install(config)
    (directory / "agent.pyz").write_bytes(zipapp.content)
    file.path.write_bytes(file.content)
    return [PYTHON, "-I", "-S", str(directory / "agent.pyz"), name, str(file.path)]


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_GET(self):
        time.sleep(self.server.response_delay)
        status, body = self.server.status, self.server.address.encode()
        self.send_response_only(status)
        self.send_header(*(("Content-Length", len(body)) if status == 200 else ("Transfer-Encoding", "chunked")))
        self.end_headers()
        self.wfile.write(body if status == 200 else b"5000\r\n%s\r\n0\r\n\r\n" % bytes(0x5000))
        self.close_connection = self.server.closes


class ApiHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        items = self.server.items(self.path)
        self.send_response_only(403 if items is None else 200)
        self.send_header("Date", self.date_time_string(time.time() + self.server.clock_offset))
        self.end_headers()
        self.wfile.write(json.dumps({"message": "forbidden"} if items is None else {"items": items}).encode())


def api_server(directory, items):
    """Return a server whose lists are `items(path)`; None is a refusal."""
    server = Server(directory)
    server.RequestHandlerClass, server.items, server.clock_offset = ApiHandler, items, 0
    return server


class Server(ThreadingTCPServer):
    """Responds with its address, or with a long chunked error, as an apiserver does."""

    daemon_threads, request_queue_size = True, 64
    status, handshakes, handshake_delay, response_delay, closes = 200, 0, 0, 0, False

    def __init__(self, directory, address="127.0.0.1", name=None, ca=CA):
        super().__init__((address, 0), Handler)
        spec = CertificateSpec("server", addresses=(IPv4Address(name or address),), server=True)
        (directory / "server.pem").write_bytes(b"".join(issue_certificate(ca, spec, datetime.now(UTC), 1)))
        (directory / "ca.crt").write_bytes(CA.certificate)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(directory / "server.pem")
        self.address, self.netloc = address, f"{address}:{self.server_address[1]}"
        Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def finish_request(self, request, client):
        self.handshakes += 1
        time.sleep(self.handshake_delay)
        with suppress(OSError), self.context.wrap_socket(request, server_side=True) as self.latest:
            super().finish_request(self.latest, client)

    def server_close(self):
        self.shutdown()
        super().server_close()
