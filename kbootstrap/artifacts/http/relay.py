"""Pulls through the inventory's registry mirrors, for crane and Helm.

Neither tool has mirrors, nor can it address a registry below a path, as in Nexus and Artifactory. So they pull from a
relay on the loopback interface, which requests the image as containerd does.
"""

import re
import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from threading import Thread

from kbootstrap.artifacts.http.failures import RequestError, Unavailable
from kbootstrap.artifacts.http.registry import RegistryClient
from kbootstrap.artifacts.http.transfer import retrying
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.errors import KbootstrapError
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.registry_servers import registry_servers

_HEADERS = ("Content-Type", "Content-Length", "Docker-Content-Digest")
_POLL_SECONDS = 0.02


def pull_through_mirrors[T](name: ImageName, settings: SourceSettings, pull: Callable[[ImageName], T]) -> T:
    """Call `pull` with a relay's name for each server that the inventory configures, until it succeeds.

    The last attempt is with `name` itself, so that the tool uses the user's own login. Raises Unavailable.
    """
    failures = []
    for server in registry_servers(name.registry, settings.registries):
        if server.entries:
            try:
                client = RegistryClient(name, server, settings)
                retrying(settings.retry_pause)(client.require_manifest)
                with _relay(client) as relayed:
                    return pull(relayed)
            except (RequestError, KbootstrapError) as failure:
                failures.append(str(failure) if server.host in str(failure) else f"{server.host}: {failure}")
    try:
        return pull(name)
    except KbootstrapError as error:
        message = "; ".join((*failures, error.message))
        raise Unavailable(message, command=error.command, output=error.output, hint=error.hint) from error


class _Relay(ThreadingTCPServer):
    daemon_threads = True
    block_on_close = False

    def __init__(self, client: RegistryClient) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.client = client


@contextmanager
def _relay(client: RegistryClient) -> Iterator[ImageName]:
    """Serve the client's repository, and nothing else, until the context exits. Yield the image's name there."""
    with _Relay(client) as server:
        Thread(target=server.serve_forever, args=(_POLL_SECONDS,), daemon=True).start()
        try:
            yield replace(client.name, registry=f"127.0.0.1:{server.server_address[1]}")
        finally:
            server.shutdown()


class _Request(BaseHTTPRequestHandler):
    server: _Relay

    def do_GET(self) -> None:
        """Forward a request for a manifest or a blob. The tool notices a broken transfer by its length or digest."""
        repository = re.escape(self.server.client.name.repository)
        wanted = re.fullmatch(rf"/v2/{repository}/((manifests|blobs)/\w[\w.:-]*)", self.path)
        with suppress(RequestError, OSError), ExitStack() as stack:
            if wanted is None:
                self.send_response(HTTPStatus.OK if self.path == "/v2/" else HTTPStatus.NOT_FOUND)
                self.end_headers()
                return
            try:
                response = stack.enter_context(self.server.client.request(self.command, wanted[1]))
            except RequestError as failure:
                status = HTTPStatus.BAD_GATEWAY if failure.transient else HTTPStatus.NOT_FOUND
                self.send_error(status, explain=str(failure))
                return
            self.send_response(HTTPStatus.OK)
            for header in _HEADERS:
                if value := response.headers.get(header):
                    self.send_header(header, value)
            self.end_headers()
            shutil.copyfileobj(response, self.wfile)

    do_HEAD = do_GET  # noqa: N815 - http.server's name

    def handle(self) -> None:
        """Refuse TLS at once, which crane tries first: a ClientHello need not contain the end of a line."""
        with suppress(OSError):
            if self.connection.recv(1, socket.MSG_PEEK).isalpha():
                super().handle()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing: the tool reports failures."""
