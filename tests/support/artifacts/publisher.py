"""A local web server that publishes files as upstream projects do, and can inject faults."""

import hashlib
import io
import ssl
import tarfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

KUBERNETES = "dl.k8s.io/release/v1.36.4/bin/linux/amd64"
RUNC = "github.com/opencontainers/runc/releases/download/v1.5.2"
ETCD = "github.com/etcd-io/etcd/releases/download/v3.6.16"

Misbehaviour = Callable[[BaseHTTPRequestHandler, bytes, Event], None]


@dataclass
class Publisher:
    """`files` by path, or by host and path where there is TLS; `misbehaving` paths have their own handlers.

    `requests` counts the GETs, and `logins` has their Authorization headers.
    """

    address: str
    files: dict[str, bytes] = field(default_factory=dict)
    misbehaving: dict[str, Misbehaviour] = field(default_factory=dict)
    requests: Counter[str] = field(default_factory=Counter)
    logins: set[str | None] = field(default_factory=set)

    def publish(self, path: str, content: bytes) -> None:
        """Publish a file and its digest file."""
        self.files[path] = content
        self.files[f"{path}.sha256"] = hashlib.sha256(content).hexdigest().encode()


@contextmanager
def publishing(tls: ssl.SSLContext | None = None) -> Iterator[Publisher]:
    """Run a publisher. With `tls` it serves every host that its certificate names."""
    over = Event()

    class Request(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = f"{self.headers['Host'] if tls else ''}{self.path}".lstrip("/")
            publisher.requests[path] += 1
            publisher.logins.add(self.headers["Authorization"])
            content = publisher.files.get(path)
            if content is None:
                self.send_error(404)
            elif path in publisher.misbehaving:
                publisher.misbehaving[path](self, content, over)
            else:
                whole(self, content, over)

        def do_HEAD(self) -> None:
            if "/manifests/" in self.path:
                self.do_GET()
                return
            self.send_response(200)
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Request)
    server.daemon_threads = True
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    publisher = Publisher(f"http{'s' if tls else ''}://127.0.0.1:{server.server_address[1]}")
    Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    try:
        yield publisher
    finally:
        over.set()
        server.shutdown()
        server.server_close()


def whole(request: BaseHTTPRequestHandler, content: bytes, _over: Event) -> None:
    """Send a correct response."""
    request.send_response(200)
    request.send_header("Content-Length", str(len(content)))
    request.end_headers()
    request.wfile.write(content)


def truncated(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
    """Announce the full length, but send half."""
    request.send_response(200)
    request.send_header("Content-Length", str(len(content)))
    request.end_headers()
    request.wfile.write(content[: len(content) // 2])


def corrupted(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
    """Send the right length with the wrong content."""
    whole(request, bytes([content[0] ^ 1]) + content[1:], over)


def hanging(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
    """Start the response, then hang."""
    request.send_response(200)
    request.send_header("Content-Length", str(len(content)))
    request.end_headers()
    request.wfile.write(content[:1])
    request.wfile.flush()
    over.wait(10)


def dripping(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
    """Send a byte at a time, without stalling and without finishing."""
    request.send_response(200)
    request.send_header("Content-Length", "1000000")
    request.end_headers()
    while not over.wait(0.05):
        request.wfile.write(b".")


def rate_limited(request: BaseHTTPRequestHandler, _content: bytes, _over: Event) -> None:
    """GitHub's API after 60 requests in an hour."""
    request.send_response(403)
    request.send_header("X-RateLimit-Remaining", "0")
    request.end_headers()


def failing(times: int, status: int = 503) -> Misbehaviour:
    """Return an error for the first `times` requests, then a correct response."""
    left = [times]

    def answer(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
        if left[0] > 0:
            left[0] -= 1
            request.send_error(status)
        else:
            whole(request, content, over)

    return answer


def breaking_off(after: int) -> Misbehaviour:
    """Send a limited number of bytes per request, from the offset that the client requests."""

    def answer(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
        begin = int(request.headers.get("Range", "bytes=0-")[len("bytes=") : -1])
        request.send_response(206 if begin else 200)
        request.send_header("ETag", '"one"')
        request.send_header("Content-Length", str(len(content) - begin))
        request.end_headers()
        request.wfile.write(content[begin : begin + after])

    return answer


def in_turn(*answers: Misbehaviour) -> Misbehaviour:
    """Use each behavior for one request."""
    left = list(answers)

    def answer(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
        left.pop(0)(request, content, over)

    return answer


def redirecting(url: str) -> Misbehaviour:
    """Redirect the request."""

    def answer(request: BaseHTTPRequestHandler, content: bytes, over: Event) -> None:
        request.send_response(302)
        request.send_header("Location", url)
        request.end_headers()

    return answer


def archive(members: Mapping[str, bytes]) -> bytes:
    """A .tar.gz with these files."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()
