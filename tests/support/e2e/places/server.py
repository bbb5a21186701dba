"""One port that is both an HTTPS server and an HTTP proxy. It handles every request itself, and connects nowhere."""

import shutil
import socket
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from urllib.parse import urlsplit

from tests.support.e2e.places.sites import LOGIN, NAMES, Response, Sites

_TLS_HANDSHAKE = b"\x16"
_IDLE_SECONDS = 120


@dataclass(frozen=True, slots=True)
class Request:
    """A request from the address `client`. Its status is None if it got no response."""

    client: str
    host: str
    path: str
    status: int | None


class Server(ThreadingTCPServer):
    """Serves the sites, and records all requests."""

    allow_reuse_address = daemon_threads = True
    block_on_close = False
    request_queue_size = 64

    def __init__(self, address: tuple[str, int], sites: Sites, tls: ssl.SSLContext) -> None:
        super().__init__(address, _Handler)
        self.sites, self.tls = sites, tls
        self.requests: list[Request] = []
        self.delay = 0.0
        """Seconds before each response."""
        self.stopped = False
        """Whether connections are closed without a response. The attempts are still recorded."""

    def finish_request(self, request: socket.socket, client_address: tuple[str, int]) -> None:
        request.settimeout(_IDLE_SECONDS)
        with suppress(OSError):
            if request.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
                with self.tls.wrap_socket(request, server_side=True) as secure:
                    _Handler(secure, client_address, self)
            else:
                _Handler(request, client_address, self)


class _Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_CONNECT(self) -> None:
        host = self.path.rpartition(":")[0]
        self.close_connection = True
        if self.headers["Proxy-Authorization"] != LOGIN:
            self._send(host, Response(407, {"Proxy-Authenticate": 'Basic realm="proxy"'}))
        elif host not in NAMES or self.server.stopped:
            self._send(host, Response(403))
        else:
            self.send_response(200)
            self.end_headers()
            self.server.finish_request(self.connection, self.client_address)

    def do_GET(self) -> None:
        host = urlsplit(f"//{self.headers['Host']}").hostname or ""
        if isinstance(self.connection, ssl.SSLSocket):
            self._send(host, self.server.sites.respond(host, self.path, self.headers["Authorization"]))
        else:
            self._send(host, Response(403))

    do_HEAD = do_GET  # noqa: N815 - http.server's name

    def _send(self, host: str, response: Response) -> None:
        status = None if self.server.stopped else response.status
        self.server.requests.append(Request(self.client_address[0], host, self.path.partition("?")[0], status))
        if status is None:
            self.close_connection = True
            return
        time.sleep(self.server.delay)
        body = response.body
        self.send_response(status)
        for name, value in response.headers.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body) if isinstance(body, bytes) else body.stat().st_size))
        self.end_headers()
        if self.command == "HEAD":
            return
        if isinstance(body, bytes):
            self.wfile.write(body)
        else:
            with body.open("rb") as file:
                shutil.copyfileobj(file, self.wfile, 1 << 20)

    def log_message(self, *_: object) -> None:
        """Log nothing: the server has the requests."""
