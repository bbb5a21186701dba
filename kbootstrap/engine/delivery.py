"""Delivery of artifacts from the local cache to hosts: over HTTP, through an SSH tunnel, or pushed over SSH."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from threading import Lock, RLock
from typing import Literal
from zlib import crc32

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.engine.script import artifact_server_request, fetch_from_dir, fetch_over_http, fetch_without_curl
from kbootstrap.facts.curl import CURL
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection

DeliveryMethod = Literal["auto", "depot", "tunnel", "push"]

INCOMING = "/var/cache/kbootstrap/incoming"
"""Staging directory for pushed artifacts on a host."""

PROBE_SECONDS = 2
"""Timeout for a host to reach the artifact server directly before the tunnel is used instead."""

_PROBE_COMMAND = f"{CURL} --output /dev/null --head --connect-timeout {PROBE_SECONDS}"


@dataclass(slots=True)
class ArtifactDelivery:
    """Delivers `artifacts`, keyed by digest, to hosts until `serve_artifacts` exits. Picks a method once per host."""

    artifacts: Mapping[str, Artifact]
    addresses: Mapping[str, str]
    """The address of each host as seen from this machine; empty for a host behind a jump host."""
    method: DeliveryMethod
    servers: Sequence[str]
    """Other artifact servers that may also have the artifacts."""
    _stack: ExitStack
    _servers: dict[str, ArtifactServer] = field(default_factory=dict)
    _routes: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The address and port at which each host reaches the local artifact server."""
    _fetch_functions: dict[str, str] = field(default_factory=dict)
    _lock: RLock = field(default_factory=RLock)
    _host_locks: dict[str, Lock] = field(default_factory=dict)

    def __call__(self, connection: Connection, digests: Sequence[str]) -> str:
        """Return the shell function `fetch`, with which the host gets the artifacts that have these `digests`."""
        with self._lock:
            host_lock = self._host_locks.setdefault(connection.name, Lock())
        if self.method == "push":
            return self._push(connection, digests)
        with host_lock:
            if connection.name not in self._routes:
                self._routes[connection.name] = self._find_artifact_server(connection)
            address, port = self._routes[connection.name]
            if connection.name not in self._fetch_functions:
                # Not cached: once the packages are installed, the host has curl and can use the other servers.
                if not connection.run(f"{CURL} --version").ok:
                    return fetch_without_curl(address, port)
                base = f"http://{address}:{port}/sha256"
                self._fetch_functions[connection.name] = fetch_over_http(base, self._find_mirror(connection))
        return self._fetch_functions[connection.name]

    def _find_artifact_server(self, connection: Connection) -> tuple[str, int]:
        target = self.addresses.get(connection.name)
        local = _source_address(target) if target and self.method != "tunnel" else None
        if local is not None:
            port = self._artifact_server(local).port
            probe = f"{artifact_server_request(local, port, 'HEAD', PROBE_SECONDS)} {next(iter(self.artifacts))}"
            if self.method == "depot" or connection.run(probe, timeout=PROBE_SECONDS * 5).ok:
                return local, port
        with self._lock:
            port = self._stack.enter_context(connection.serve_locally(self._artifact_server("127.0.0.1").port))
        return "127.0.0.1", port

    def _find_mirror(self, connection: Connection) -> Sequence[str]:
        """Return the URL of the first of `servers` that the host can reach, if any. The order varies by host."""
        first = crc32(connection.name.encode()) % max(1, len(self.servers))
        for server in (*self.servers[first:], *self.servers[:first]):
            base = f"{server.rstrip('/')}/sha256"
            if connection.run(f"{_PROBE_COMMAND} {quote(base)}/", timeout=PROBE_SECONDS * 5).ok:
                return (base,)
        return ()

    def _artifact_server(self, address: str) -> ArtifactServer:
        with self._lock:
            if address not in self._servers:
                self._servers[address] = self._stack.enter_context(
                    ArtifactServer(list(self.artifacts.values()), bind=address)
                )
            return self._servers[address]

    def _push(self, connection: Connection, digests: Sequence[str]) -> str:
        connection.run(f"mkdir -p -m 700 {INCOMING}").require("cannot create the artifact directory on the host")
        for sha256 in digests:
            connection.put_file(str(self.artifacts[sha256].path), f"{INCOMING}/{sha256}")
        return fetch_from_dir(INCOMING)


@contextmanager
def serve_artifacts(
    artifacts: Sequence[Artifact], addresses: Mapping[str, str], method: DeliveryMethod, servers: Sequence[str] = ()
) -> Iterator[ArtifactDelivery]:
    """Yield an ArtifactDelivery that serves the artifacts to hosts until the context exits."""
    with ExitStack() as stack:
        yield ArtifactDelivery({artifact.sha256: artifact for artifact in artifacts}, addresses, method, servers, stack)


def _source_address(target: str) -> str | None:
    """Return the local source address of the route to `target`, or None if there is no direct route. Sends nothing."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((target, 9))
            return str(probe.getsockname()[0])
    except OSError:
        return None
