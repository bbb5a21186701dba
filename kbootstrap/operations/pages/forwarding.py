"""Forward a local port over SSH to an add-on's web UI, through the first node that reaches it."""

import os
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NoReturn

from kbootstrap.errors import CheckFailed, HostsFailed, InvalidInput, KbootstrapError, Unreachable
from kbootstrap.events import Note, Sink
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.pages.admission import Admission
from kbootstrap.operations.pages.catalogue import AddonPage
from kbootstrap.operations.pages.credential import find_token
from kbootstrap.operations.pages.login import create_token
from kbootstrap.operations.pages.service import Service, find_service
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection, DialFailed
from kbootstrap.transport.forward import LOOPBACK, close_stream, forward, listen

NODES_AT_ONCE = 5
"""Number of nodes connected to in parallel, so that dead hosts share one SSH timeout."""
WATCH_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class OpenPage:
    """An add-on's web UI that is being forwarded: its local URL, its Service, and any login token."""

    url: str
    service: Service
    token: str | None = field(repr=False)

    def watch(self, emit: Sink) -> NoReturn:
        """Report when the page stops and resumes responding. Raises Unreachable when the SSH connection is lost."""
        responded = True
        while True:
            time.sleep(WATCH_SECONDS)
            if (responds := self._responds()) != responded:
                news = "responds again" if responds else "has stopped responding; `kbootstrap status` shows why"
                emit(Note(f"the page {news}", level="info" if responds else "warning"))
            responded = responds

    def _responds(self) -> bool:
        node = self.service.node
        try:
            try:
                close_stream(self.service.dial())
            except DialFailed:
                node.run(sh(t"true"))  # behind a bastion, a dead node looks like a dead pod until a command fails too
                return False
        except Unreachable as error:
            hint = "run the command again: it uses any node that is up"
            raise Unreachable(
                "the SSH connection was lost while forwarding the web UI", host=node.name, hint=hint
            ) from error
        return True


@contextmanager
def open_page(cluster: Cluster, target: AddonPage, *, port: int | None, admin: bool, emit: Sink) -> Iterator[OpenPage]:
    """Forward a loopback port to an add-on's web UI. Raises InvalidInput, Unreachable, CheckFailed, HostsFailed."""
    account = target.page.admin if admin else target.page.viewer
    if admin and account is None:
        raise InvalidInput("the requested web UI has no login for administrators", hint="leave out --admin")
    with _listen(port, target.page.port, emit) as listener, _connect_nodes(cluster, emit) as nodes:
        service, admission = _first_route(cluster, target, nodes, emit)
        control_planes = [node for name, node in nodes.items() if cluster.host(name).is_control_plane]
        token = create_token(control_planes, target.addon.namespace, account) if account else None
        for node in nodes.values():
            if node is not service.node:
                node.close()
        with forward(listener, service.dial, admission.admit):
            yield OpenPage(f"http://{LOOPBACK}:{listener.getsockname()[1]}{target.page.path}", service, token)


def _listen(chosen: int | None, default: int, emit: Sink) -> socket.socket:
    """Listen on a loopback port. The default is the Service's own port, because links in alerts point to it."""
    port = default if chosen is None else chosen
    try:
        return listen(port)
    except OSError as error:
        problem = f"cannot listen on {LOOPBACK}:{port}: {os.strerror(error.errno or 0)}"
        if chosen is not None:
            raise InvalidInput(problem, hint="choose another --port, or leave it out") from error
    listener = listen(0)
    emit(Note(f"{problem}; using port {listener.getsockname()[1]}", level="warning"))
    return listener


@contextmanager
def _connect_nodes(cluster: Cluster, emit: Sink) -> Iterator[Mapping[str, Connection]]:
    """Yield SSH connections to at least one node. Control-plane hosts come first: they can create login tokens."""
    nodes = sorted(cluster.nodes, key=lambda host: not host.is_control_plane)
    failures: list[KbootstrapError] = []
    for start in range(0, len(nodes), NODES_AT_ONCE):
        with connect_reachable(cluster, nodes[start : start + NODES_AT_ONCE]) as (connections, failed):
            failures += failed.values()
            if connections:
                for failure in failures:
                    emit(Note(str(failure), level="warning"))
                yield connections
                return
    raise HostsFailed("no node is reachable over SSH to forward the page through", failures)


def _first_route(
    cluster: Cluster, target: AddonPage, nodes: Mapping[str, Connection], emit: Sink
) -> tuple[Service, Admission]:
    failures: dict[str, KbootstrapError] = {}
    for name, node in nodes.items():
        try:
            service = find_service(cluster, target, node)
            return service, Admission(target.path, find_token(cluster, target, service, nodes))
        except (CheckFailed, Unreachable) as error:
            error.host = name
            failures.setdefault(error.message, error)
            emit(Note(f"the page does not respond through {name}"))
    if len(failures) == 1:
        raise next(iter(failures.values()))
    raise HostsFailed("no node reaches the page's Service, so the web UI cannot be forwarded", [*failures.values()])
