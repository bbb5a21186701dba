"""How artifacts get from this machine's cache to a host: over HTTP, over HTTP through SSH, or pushed over SSH."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from threading import Lock
from typing import Literal
from zlib import crc32

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.depot import Depot
from kbootstrap.engine.script import depot_request, fetch_from_folder, fetch_over_http, fetch_without_curl
from kbootstrap.facts.curl import CURL
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection

Way = Literal["auto", "depot", "tunnel", "push"]

INCOMING = "/var/cache/kbootstrap/incoming"
"""Where pushed artifacts wait on a host until their step takes them."""

PROBE_SECONDS = 2
"""How long a host may take to reach the depot before the tunnel is used instead."""

_ASK = f"{CURL} --output /dev/null --head --connect-timeout {PROBE_SECONDS}"


@dataclass(slots=True)
class Delivery:
    """Serves `artifacts` (by digest) to hosts while it is open; each host's way is found once."""

    artifacts: Mapping[str, Artifact]
    addresses: Mapping[str, str]
    """Where each host is reached from here; empty for one behind a jump host."""
    way: Way
    servers: Sequence[str]
    """Others than this machine that may have the artifacts, too."""
    _stack: ExitStack
    _depots: dict[str, Depot] = field(default_factory=dict)
    _routes: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The address and port at which each host reaches a depot."""
    _ways: dict[str, str] = field(default_factory=dict)
    _lock: Lock = field(default_factory=Lock)
    _host_locks: dict[str, Lock] = field(default_factory=dict)

    def __call__(self, connection: Connection, digests: Sequence[str]) -> str:
        """The shell function `fetch` for a host that is about to need `digests`."""
        with self._lock:
            host_lock = self._host_locks.setdefault(connection.name, Lock())
        if self.way == "push":
            return self._pushed(connection, digests)
        with host_lock:
            if connection.name not in self._routes:
                self._routes[connection.name] = self._find_depot(connection)
            address, port = self._routes[connection.name]
            if connection.name not in self._ways:
                # Not remembered: once the packages are installed, the host has curl and can use the servers.
                if not connection.run(f"{CURL} --version").ok:
                    return fetch_without_curl(address, port)
                base = f"http://{address}:{port}/sha256"
                self._ways[connection.name] = fetch_over_http(base, self._nearest(connection))
        return self._ways[connection.name]

    def _find_depot(self, connection: Connection) -> tuple[str, int]:
        target = self.addresses.get(connection.name)
        local = local_address_towards(target) if target and self.way != "tunnel" else None
        if local is not None:
            port = self._depot(local).port
            probe = f"{depot_request(local, port, 'HEAD', PROBE_SECONDS)} {next(iter(self.artifacts))}"
            if self.way == "depot" or connection.run(probe, timeout=PROBE_SECONDS * 5).ok:
                return local, port
        with self._lock:
            port = self._stack.enter_context(connection.serve_locally(self._depot("127.0.0.1", locked=True).port))
        return "127.0.0.1", port

    def _nearest(self, connection: Connection) -> Sequence[str]:
        """The first of the servers that answers the host, whatever it says. Hosts begin with different ones."""
        first = crc32(connection.name.encode()) % max(1, len(self.servers))
        for server in (*self.servers[first:], *self.servers[:first]):
            base = f"{server.rstrip('/')}/sha256"
            if connection.run(f"{_ASK} {quote(base)}/", timeout=PROBE_SECONDS * 5).ok:
                return (base,)
        return ()

    def _depot(self, address: str, *, locked: bool = False) -> Depot:
        if not locked:
            with self._lock:
                return self._depot(address, locked=True)
        if address not in self._depots:
            self._depots[address] = self._stack.enter_context(Depot(list(self.artifacts.values()), bind=address))
        return self._depots[address]

    def _pushed(self, connection: Connection, digests: Sequence[str]) -> str:
        connection.run(f"mkdir -p -m 700 {INCOMING}").require("there is no place for artifacts on the host")
        for sha256 in digests:
            connection.put_file(str(self.artifacts[sha256].path), f"{INCOMING}/{sha256}")
        return fetch_from_folder(INCOMING)


@contextmanager
def delivering(
    artifacts: Sequence[Artifact], addresses: Mapping[str, str], way: Way, servers: Sequence[str] = ()
) -> Iterator[Delivery]:
    """A delivery that is open for as long as the context."""
    with ExitStack() as stack:
        yield Delivery({artifact.sha256: artifact for artifact in artifacts}, addresses, way, servers, stack)


def local_address_towards(target: str) -> str | None:
    """This machine's own address on the way to `target`; nothing is sent. None for what only SSH knows the way to."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((target, 9))
            address: str = probe.getsockname()[0]
            return address
    except OSError:
        return None
