"""The context of a guard: the host that is about to be changed, and the rest of the cluster."""

import threading
from collections.abc import Iterable, Mapping, MutableMapping
from dataclasses import dataclass, field

from kbootstrap.errors import CheckFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.kube.requests import ApiRequest, ApiResponse, fetch
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection

MEMORY_LOCK = threading.Lock()
"""Held for each access to an operation's memory by a task: those of a batch run concurrently."""


@dataclass(frozen=True, slots=True)
class GuardContext:
    """What a guard works with: the host that is about to be changed, and the connections to all hosts of the run."""

    cluster: Cluster
    host: Host
    connections: Mapping[str, Connection]
    run: str
    emit: Sink
    allowed: AllowedLosses = NO_LOSSES
    """The data that a drain may delete permanently."""
    memory: MutableMapping[str, str] = field(default_factory=dict)
    """What is stored here outlives the run, until its operation ends."""

    @property
    def scale(self) -> float:
        """The factor for all timeouts."""
        return self.cluster.settings.timeouts.scale

    @property
    def connection(self) -> Connection:
        """The connection to the host that is about to be changed."""
        return self.connections[self.host.name]

    @property
    def api(self) -> Connection:
        """The connection to a control-plane host for API queries, preferably not the host being changed."""
        names = list(self.connections_to(self.cluster.control_planes))
        if not names:
            raise CheckFailed("no control-plane host is connected, so the API cannot be queried", host=self.host.name)
        return self.connections[next((name for name in names if name != self.host.name), names[0])]

    def read_node(self, *, may_be_missing: bool = False) -> ApiResponse:
        """Return the API's response with the host's Node. Raises CommandFailed."""
        request = ApiRequest(f"{NODES}/{self.host.name}")
        return fetch(self.api, request, "the node cannot be read from the API", may_be_missing=may_be_missing)

    def connections_to(self, hosts: Iterable[Host]) -> dict[str, Connection]:
        """Return the connections to those of the hosts that are connected."""
        return {host.name: self.connections[host.name] for host in hosts if host.name in self.connections}

    def note(self, text: str) -> None:
        """Emit a note about the host."""
        self.emit(Note(text, host=self.host.name))
