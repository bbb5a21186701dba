"""How this machine reaches a probed cluster: directly, or through an SSH tunnel to one of its hosts."""

import socket
import time
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Literal

from kbootstrap.components.node.kubelet import PORT as KUBELET_PORT
from kbootstrap.errors import Unreachable
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.probes.spec import Target
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.isolated import OpenTunnels, isolated_tunnels
from kbootstrap.transport.timeouts import Timeouts

TUNNEL_RATE = 10.0
"""Requests per second for a tunneled probe: opening an SSH channel per request costs this process ten times as much."""

CONNECT_SECONDS = 3.0
"""Timeout for a direct connection, after which a tunnel is used instead."""

LOOPBACK = "127.0.0.1"

Entry = Literal["nodes", "endpoint"]
"""Where users reach an application: on every node, or at the endpoint."""

ROUND_TRIPS = 10
"""Number of samples for measuring the SSH round-trip time."""


@dataclass(frozen=True, slots=True)
class Origin:
    """Where probes send from: this machine, or a `host` over SSH. `round_trip` is the longest SSH delay, in seconds."""

    endpoint: Target
    ports: tuple[Target, ...]
    host: str = ""
    round_trip: float = 0.0


@dataclass
class Routes:
    """Finds direct or tunneled addresses for probes. Tunnels close with `stack`; `tunnelled` is whether any is used."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    through: str
    stack: ExitStack
    tunnelled: bool = False

    @cached_property
    def open_isolated(self) -> OpenTunnels:
        """Opens tunnels in a separate process. All share one, whose start takes a second of CPU time."""
        return self.stack.enter_context(isolated_tunnels(Timeouts.of(self.cluster)))

    def endpoint(self) -> Target:
        """Return the probes' target for the API endpoint. In endpoint mode `local`, it is a worker's own proxy."""
        port = self.cluster.settings.endpoint.port
        if self.cluster.settings.endpoint.mode == "local":
            return self._tunnel(LOOPBACK, port)
        return self.to_edge(port)

    def to_application(self, entry: Entry, port: int) -> list[Target]:
        """Return the probes' targets for a NodePort: one per node, or the endpoint's address, depending on `entry`."""
        if entry == "endpoint":
            return [self._to_node(self.cluster.endpoint_host, "endpoint", port)]
        nodes = (node for node in self.cluster.nodes if node.name in self.connections)
        return [self._to_node(str(node.address), node.name, port) for node in nodes]

    def to_edge(self, port: int) -> Target:
        """Return the probes' target for `port` at the cluster endpoint's address: direct, else through a tunnel."""
        return self.to_address(self.cluster.endpoint_host, port)

    def to_address(self, address: str, port: int) -> Target:
        """Return the probes' target for an open port: direct, else through a tunnel."""
        return Target(address, port) if _is_reachable(address, port) else self._tunnel(address, port)

    def from_worker(self, here: Origin, hurt: Collection[str]) -> Origin | None:
        """Return a worker as a second origin of probe requests, or None. Skips `hurt`, the hosts to inject faults on.

        The worker opens the connections itself, using its own routes and neighbor cache. If the requests from `here`
        are tunneled, they already come from a worker.
        """
        workers = (host for host in self.cluster.nodes if host.is_worker and host.name not in hurt)
        host = next((host for host in workers if host.name in self.connections), None)
        if host is None or self.tunnelled:
            return None
        connection = self.connections[host.name]
        targets = (here.endpoint, *here.ports)
        own_ports = self.open_isolated(host, [(target.host, target.port) for target in targets])
        endpoint, *ports = (
            replace(target, host=LOOPBACK, port=own) for target, own in zip(targets, own_ports, strict=True)
        )
        return Origin(
            endpoint=endpoint,
            ports=tuple(ports),
            host=host.name,
            round_trip=max(_measure_round_trip(connection) for _ in range(ROUND_TRIPS)),
        )

    def to_member(self, member: Host, port: int, *, lasting: bool) -> Target | None:
        """Return the target for an etcd host's port: direct, else tunneled if SSH survives the fault (`lasting`)."""
        if _is_reachable(str(member.address), port):
            return Target(str(member.address), port, member.name)
        if not lasting:
            return None
        tunnel = self.stack.enter_context(self.connections[member.name].tunnel(LOOPBACK, port))
        return Target(LOOPBACK, tunnel, member.name)

    def _to_node(self, address: str, name: str, port: int) -> Target:
        """Return the target for a node's port: direct if its always-open kubelet port is reachable, else tunneled."""
        if _is_reachable(address, KUBELET_PORT):
            return Target(address, port, name)
        return replace(self._tunnel(address, port), name=name)

    def _tunnel(self, address: str, port: int) -> Target:
        """Open a tunnel through the `through` host, or else through a worker, to spare the control plane."""
        hosts = sorted(self.cluster.nodes, key=lambda host: (host.name != self.through, host.is_control_plane))
        connection = next((self.connections[host.name] for host in hosts if host.name in self.connections), None)
        if connection is None:
            raise Unreachable("this machine cannot reach the cluster's endpoint, and has no host to tunnel through")
        self.tunnelled = True
        return Target(LOOPBACK, self.stack.enter_context(connection.tunnel(address, port)))


def _is_reachable(host: str, port: int) -> bool:
    """Whether this machine can open a TCP connection to the address."""
    try:
        socket.create_connection((host, port), CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


def _measure_round_trip(connection: Connection) -> float:
    """Measure the duration of a no-op command, in seconds."""
    began = time.monotonic()
    connection.run(sh(t":"))
    return time.monotonic() - began
