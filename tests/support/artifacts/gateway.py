"""A local HTTP proxy that forwards to one server, regardless of the requested hostname."""

import base64
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import urlsplit


@dataclass
class Gateway:
    """`refused` hosts are blocked; with a `login` (USER:PASSWORD), clients must authenticate."""

    address: str
    login: str | None = None
    refused: set[str] = field(default_factory=set)
    requests: list[str] = field(default_factory=list)


@contextmanager
def gateway(server: str, at: str = "127.0.0.1") -> Iterator[Gateway]:
    """Run a proxy at `at` that forwards to the server at an address such as http://127.0.0.1:8000."""
    place = urlsplit(server)

    class Request(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            host = self.path.rpartition(":")[0]
            if self.may_pass(host):
                with socket.create_connection((place.hostname, place.port)) as there:
                    self.send_response(200)
                    self.end_headers()
                    back = Thread(target=pump, args=(there, self.connection), daemon=True)
                    back.start()
                    pump(self.connection, there)
                    back.join()

        def do_GET(self) -> None:
            wanted = urlsplit(self.path)
            if self.may_pass(str(wanted.hostname)):
                with socket.create_connection((place.hostname, place.port)) as there:
                    there.sendall(f"GET {wanted.path} HTTP/1.0\r\nHost: {wanted.netloc}\r\n\r\n".encode())
                    pump(there, self.connection)

        def may_pass(self, host: str) -> bool:
            proxy.requests.append(host)
            wanted = None if proxy.login is None else f"Basic {base64.b64encode(proxy.login.encode()).decode()}"
            if wanted not in (None, self.headers["Proxy-Authorization"]):
                self.send_error(407)
            elif host in proxy.refused:
                self.send_error(403)
            else:
                return True
            return False

        def log_message(self, format: str, *args: object) -> None:
            pass

    listener = ThreadingHTTPServer((at, 0), Request)
    listener.daemon_threads = True
    proxy = Gateway(f"http://{at}:{listener.server_address[1]}")
    Thread(target=listener.serve_forever, args=(0.01,), daemon=True).start()
    try:
        yield proxy
    finally:
        listener.shutdown()
        listener.server_close()


def pump(source: socket.socket, target: socket.socket) -> None:
    """Copy data from one end to the other until EOF."""
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
