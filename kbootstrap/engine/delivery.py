"""Delivery of artifacts from the local cache to hosts: over HTTP, through an SSH tunnel, or pushed over SSH.

Over a slow link, the default method sends each artifact only to a relay (relay.py), from which the hosts get it. A host
that cannot reach the relay downloads from this machine.
"""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import starmap
from threading import Lock, RLock
from typing import Literal
from zlib import crc32

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.engine.relay import Relay, start_relay
from kbootstrap.engine.script import (
    FETCH_TIMEOUT,
    STALL_SECONDS,
    artifact_server_request,
    fetch_from_dir,
    fetch_over_http,
    fetch_without_curl,
)
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.ports import RELAY
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection

DeliveryMethod = Literal["auto", "http", "tunnel", "push"]

INCOMING = "/var/cache/kbootstrap/incoming"
"""Staging directory for pushed artifacts on a host."""

PROBE_SECONDS = 2
"""Timeout for a host to reach the artifact server directly before the tunnel is used instead."""

SAMPLE_BYTES = 2**21
"""How much is downloaded to measure the link."""
MIN_RELAYED_BYTES = 20 * 10**6
MIN_RATE = 10**4
SLOW_RATE = 12 * 10**6
MAX_DIRECT_SECONDS = 300
"""A relay is used below SLOW_RATE bytes per second, or if a copy for each host would take longer than this."""

_PROBE_COMMAND = sh(t"{CURL} --output /dev/null --head --connect-timeout {PROBE_SECONDS}")


@dataclass(frozen=True, slots=True)
class Audience:
    """The hosts of a run that may share a relay."""

    relays: Sequence[Connection] = ()
    """The hosts that may serve, in order of preference."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """The cluster address of each host."""
    volume: int = 0
    """The size of all the hosts' copies together."""
    emit: Sink = ignore


@dataclass(slots=True)
class ArtifactDelivery:
    """Delivers `artifacts`, keyed by digest, to hosts until `serve_artifacts` exits. Picks a method once per host."""

    artifacts: Mapping[str, Artifact]
    """In the order in which the hosts need them."""
    addresses: Mapping[str, str]
    """The address of each host as seen from this machine; empty for a host behind a jump host."""
    method: DeliveryMethod
    servers: Sequence[str]
    """Other artifact servers that may also have the artifacts."""
    audience: Audience
    _stack: ExitStack
    _servers: dict[str, ArtifactServer] = field(default_factory=dict)
    _routes: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The address and port at which each host reaches the local artifact server."""
    _mirrors: dict[str, Sequence[str]] = field(default_factory=dict)
    """The other server of each host that has curl, if it reaches one."""
    _rate: float | None = None
    """The link's speed in bytes per second, once it is measured."""
    _relay: Relay | None = None
    _reaches_relay: dict[str, bool] = field(default_factory=dict)
    _lock: RLock = field(default_factory=RLock)
    _relay_lock: Lock = field(default_factory=Lock)
    _host_locks: dict[str, Lock] = field(default_factory=dict)

    def __call__(self, connection: Connection, digests: Sequence[str]) -> Script:
        """Return the shell function `fetch`, with which the host gets the artifacts that have these `digests`."""
        name = connection.name
        with self._lock:
            host_lock = self._host_locks.setdefault(name, Lock())
        if self.method == "push":
            return self._push(connection, digests)
        with host_lock:
            if name not in self._routes:
                self._routes[name] = self._find_artifact_server(connection)
            # Asked again: once the packages are installed, the host has curl and can use the other servers.
            if name not in self._mirrors and connection.run(sh(t"{CURL} --version")).ok:
                self._mirrors[name] = self._find_mirror(connection)
            relay = None if self._mirrors.get(name) else self._relay_for(connection)
        nearer = [(relay.address, RELAY)] if relay and self._has_arrived(relay, digests) else []
        if name not in self._mirrors:
            return fetch_without_curl(self._routes[name], nearer, round(FETCH_TIMEOUT + self.extra_seconds()))
        return fetch_over_http(_url(*self._routes[name]), (*self._mirrors[name], *starmap(_url, nearer)))

    def extra_seconds(self) -> float:
        """Return how long a download may take if it shares the link with those of all other hosts."""
        return 3 * self.audience.volume / self._rate if self._rate else 0

    def _relay_for(self, connection: Connection) -> Relay | None:
        """Return the relay if the link needs one and the host reaches it. The first host measures the link."""
        with self._relay_lock:
            if self._rate is None and self.audience.volume >= MIN_RELAYED_BYTES:
                self._rate = self._measure(connection)
                is_slow = self._rate < SLOW_RATE or self.audience.volume / self._rate > MAX_DIRECT_SECONDS
                self._relay = self._start_relay(self._rate) if is_slow and self.method == "auto" else None
            relay = self._relay
        if relay and connection.name not in self._reaches_relay:
            self._reaches_relay[connection.name] = self._responds(connection, relay.address, RELAY)
            if not self._reaches_relay[connection.name]:
                text = f"cannot reach {relay.connection.name} at port {RELAY}, so it gets its own copy of each file"
                self.audience.emit(Note(text, connection.name, "warning"))
        return relay if relay and self._reaches_relay[connection.name] else None

    def _measure(self, connection: Connection) -> float:
        """Return the best speed of two short downloads, timed on the host. The first may meet a busy CPU."""
        largest = max(self.artifacts.values(), key=lambda artifact: artifact.size)
        get = artifact_server_request(*self._routes[connection.name], "GET", 5 * PROBE_SECONDS)
        script = sh(t"date +%s.%N; {get} {largest.sha256} | head -c {SAMPLE_BYTES} | wc -c; date +%s.%N")
        best = 1.0
        for _ in range(2):
            with suppress(ValueError, ZeroDivisionError):
                began, size, ended = map(float, connection.run(script).text.split())
                best = max(best, size / (ended - began))
            if not SLOW_RATE / 4 < best < SLOW_RATE:
                break
        return max(best, MIN_RATE)

    def _start_relay(self, rate: float) -> Relay | None:
        audience, artifacts = self.audience, [*self.artifacts.values()]
        clients = [*audience.addresses.values()]
        for host in audience.relays:
            try:
                relay = start_relay(host, audience.addresses[host.name], clients, artifacts, rate, audience.emit)
                return self._stack.enter_context(relay)
            except KbootstrapError as error:
                audience.emit(Note(f"cannot pass files on to the other hosts: {error.message}", host.name, "warning"))
        return None

    def _has_arrived(self, relay: Relay, digests: Sequence[str]) -> bool:
        """Wait until the relay has these artifacts. The others follow at once, unless `servers` may have them."""
        uploads = relay.send([self.artifacts[digest] for digest in digests])
        relay.send(() if self.servers else [*self.artifacts.values()])
        try:
            for upload in uploads:
                upload.result()
        except (CommandFailed, OSError) as error:
            self.audience.emit(Note(f"each host gets its own copy: {error}", level="warning"))
            return False
        return True

    def _responds(self, connection: Connection, address: str, port: int) -> bool:
        probe = sh(t"{artifact_server_request(address, port, 'HEAD', PROBE_SECONDS)} {next(iter(self.artifacts))}")
        return connection.run(probe, timeout=STALL_SECONDS).ok

    def _find_artifact_server(self, connection: Connection) -> tuple[str, int]:
        target = self.addresses.get(connection.name)
        local = _source_address(target) if target and self.method != "tunnel" else None
        if local is not None:
            port = self._artifact_server(local).port
            if self.method == "http" or self._responds(connection, local, port):
                return local, port
        with self._lock:
            port = self._stack.enter_context(connection.serve_locally(self._artifact_server("127.0.0.1").port))
        return "127.0.0.1", port

    def _find_mirror(self, connection: Connection) -> Sequence[str]:
        """Return the URL of the first of `servers` that the host can reach, if any. The order varies by host."""
        first = crc32(connection.name.encode()) % max(1, len(self.servers))
        for server in (*self.servers[first:], *self.servers[:first]):
            base = f"{server.rstrip('/')}/sha256"
            if connection.run(sh(t"{_PROBE_COMMAND} {base}/"), timeout=PROBE_SECONDS * 5).ok:
                return (base,)
        return ()

    def _artifact_server(self, address: str) -> ArtifactServer:
        with self._lock:
            if address not in self._servers:
                self._servers[address] = self._stack.enter_context(
                    ArtifactServer(list(self.artifacts.values()), bind=address)
                )
            return self._servers[address]

    def _push(self, connection: Connection, digests: Sequence[str]) -> Script:
        connection.run(sh(t"mkdir -p -m 700 {INCOMING}")).require("cannot create the artifact directory on the host")
        for sha256 in digests:
            connection.put_file(str(self.artifacts[sha256].path), f"{INCOMING}/{sha256}")
        return fetch_from_dir(INCOMING)


def _url(address: str, port: int) -> str:
    return f"http://{address}:{port}/sha256"


@contextmanager
def serve_artifacts(
    artifacts: Sequence[Artifact],
    addresses: Mapping[str, str],
    method: DeliveryMethod,
    servers: Sequence[str] = (),
    audience: Audience | None = None,
) -> Iterator[ArtifactDelivery]:
    """Yield an ArtifactDelivery that serves the artifacts to hosts until the context exits."""
    by_digest = {artifact.sha256: artifact for artifact in artifacts}
    with ExitStack() as stack:
        yield ArtifactDelivery(by_digest, addresses, method, servers, audience or Audience(), stack)


def serve_to_cluster(
    cluster: Cluster, connections: Mapping[str, Connection], copies: Sequence[Artifact], emit: Sink
) -> AbstractContextManager[ArtifactDelivery]:
    """Serve artifacts to the connected hosts as the inventory says. `copies` has one for each host that gets it."""
    hosts = [host for host in cluster.hosts if host.name in connections]
    audience = Audience(
        [connections[host.name] for host in hosts if host.is_control_plane or host.is_etcd],
        {host.name: str(host.address) for host in hosts},
        sum(artifact.size for artifact in copies),
        emit,
    )
    addresses = {host.name: host.ssh_address or str(host.address) for host in cluster.hosts if not host.ssh.jump}
    settings = cluster.settings.artifacts
    return serve_artifacts(copies, addresses, settings.delivery, settings.servers, audience)


def _source_address(target: str) -> str | None:
    """Return the local source address of the route to `target`, or None if there is no direct route. Sends nothing."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((target, 9))
            return str(probe.getsockname()[0])
    except OSError:
        return None
