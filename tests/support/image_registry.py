"""An image registry on this machine: it notes who asks for what, and with which credentials."""

import base64
import hashlib
import json
import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any, Literal

from tests.support.image_archive import read_config, read_layers

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
TOKEN = "only-who-has-logged-in-gets-this"


_Content = tuple[dict[str, bytes], bytes]


@dataclass(frozen=True, slots=True)
class RecordedRequest:
    """A request: its path with the query, and every `Authorization` in it."""

    path: str
    authorization: tuple[str, ...]


@dataclass(slots=True)
class ImageRegistry:
    """What is served below `root`; with a `login` (`user:password`), by basic authentication or by tokens."""

    address: str
    images: Mapping[str, Path]
    """By the last part of their names, whatever comes before: docker-archives, as kbootstrap's cache has them."""
    root: str = "/v2"
    login: str = ""
    scheme: Literal["Basic", "Bearer"] = "Basic"
    certificate: Path | None = None
    key: Path | None = None
    port: int = 0
    asked: list[RecordedRequest] = field(default_factory=list)

    @property
    def host(self) -> str:
        return f"{self.address}:{self.port}"

    @contextmanager
    def serving(self) -> Iterator[ImageRegistry]:
        """It answers while this is open."""
        contents = {name: _content(image) for name, image in self.images.items()}
        registry = self

        class Handler(BaseHTTPRequestHandler):
            default_request_version = "HTTP/1.0"  # who speaks TLS to a plain server hears HTTP, as from others

            def do_GET(self) -> None:
                code, kind, content = registry.answer(self, contents)
                self.send_response(code)
                if code == 401:
                    realm = f"{'https' if registry.certificate else 'http'}://{registry.host}/token"
                    self.send_header("WWW-Authenticate", f'{registry.scheme} realm="{realm}",service="images"')
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(content)))
                self.send_header("Docker-Content-Digest", _digest(content))
                self.end_headers()
                if self.command == "GET":
                    self.wfile.write(content)

            do_HEAD = do_GET  # noqa: N815

            def log_message(self, *_: object) -> None:
                """Nothing: `asked` has it."""

        server = ThreadingHTTPServer((self.address, self.port), Handler)
        self.port = server.server_port
        if self.certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.certificate, self.key)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = Thread(target=server.serve_forever, daemon=True)
        thread.start()
        try:
            yield self
        finally:
            server.shutdown()
            server.server_close()
            thread.join()

    def answer(self, request: Any, contents: Mapping[str, _Content]) -> tuple[int, str, bytes]:
        """Status, type and content for one request."""
        credentials = tuple(request.headers.get_all("Authorization") or ())
        self.asked.append(RecordedRequest(request.path, credentials))
        path = request.path.partition("?")[0]
        basic = f"Basic {base64.b64encode(self.login.encode()).decode()}"
        if path == "/token":
            return (
                200,
                "application/json",
                json.dumps({"token": TOKEN if basic in credentials else "anonymous"}).encode(),
            )
        if self.login and credentials != ((basic,) if self.scheme == "Basic" else (f"Bearer {TOKEN}",)):
            return 401, "application/json", b"{}"
        if path == "/v2/":  # who asks whether this is a registry
            return 200, "application/json", b"{}"
        match = re.fullmatch(rf"{self.root}/(?:(?!v2/)[^/]+/)*([^/]+)/(manifests|blobs)/([^/]+)", path)
        if match is None or match[1] not in contents:
            return 404, "application/json", b"{}"
        blobs, manifest = contents[match[1]]
        if match[2] == "manifests":
            return 200, MANIFEST, manifest
        return 200, "application/octet-stream", blobs[match[3]]


def _content(image: Path) -> _Content:
    """The blobs of a docker-archive by digest, and the manifest that names them."""
    config, layers = json.dumps(read_config(image)).encode(), read_layers(image)
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": _described("application/vnd.docker.container.image.v1+json", config),
        "layers": [_described("application/vnd.docker.image.rootfs.diff.tar", layer) for layer in layers],
    }
    return {_digest(blob): blob for blob in (config, *layers)}, json.dumps(manifest).encode()


def _described(kind: str, blob: bytes) -> dict[str, object]:
    return {"mediaType": kind, "size": len(blob), "digest": _digest(blob)}


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"
