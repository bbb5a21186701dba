"""`registry clean`: garbage-collect layers that no image references.

Docker's garbage collector deletes whatever was unreferenced when it started, so pushes are blocked on all hosts while
it runs. Its deletions on one host are replicated to the others.
"""

import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import datetime

from kbootstrap.components.binaries import REGISTRY
from kbootstrap.components.host.system import REGISTRY_STORAGE
from kbootstrap.components.registry import registry, replication
from kbootstrap.errors import CheckFailed
from kbootstrap.facts.curl import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.registry.manifests import LISTING, parse_listing, untagged_images
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll
from kbootstrap.workflows.converge.away import maintenance_error
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.operation.proposal import Proposal, action
from kbootstrap.workflows.operation.request import Kind, Needs, Request
from kbootstrap.workflows.operation.run import Run

COLLECT_SECONDS = 3600.0
"""Enough for a terabyte of images on a slow disk."""
SYNC_SECONDS = 600.0
"""Timeout for the last pushes to reach all hosts."""
SCAN_DELAY_SECONDS = 3.0
"""Syncthing scans changes after a delay of one second."""

_REGISTRY = f'"$(command -v {REGISTRY.path()} || echo docker-registry)"'
"""Until its next `up`, a cluster of an earlier release runs the distribution's package."""
_BLOCK_PUSHES = (
    f"trap 'rm -f {registry.READ_ONLY_MARKER}' EXIT; touch {registry.READ_ONLY_MARKER} && echo closed && cat"
)
"""Blocks pushes. Exits if this machine or the connection is lost, which allows pushes again."""


@dataclass(slots=True)
class Clean:
    """Deletes unreferenced layers, and the untagged images from before `untagged` if that is set."""

    untagged: datetime | None = None
    images: list[str] = field(init=False, default_factory=list)
    """The untagged images that a dry run has found. A real run lists them once pushes are blocked."""
    freed: int = field(init=False, default=0)
    """The bytes freed on each host."""

    @property
    def request(self) -> Request:
        return Request(Kind.REGISTRY, "registry clean")

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(("control-plane",))

    def propose(self, run: Run) -> Proposal:
        if drained := [entry for name, entry in run.maintenance.items() if run.cluster.host(name).is_control_plane]:
            raise maintenance_error(drained)
        first = next(iter(run.targets.values()))
        if run.dry_run and self.untagged:
            self.images = [f"{repository}@{digest}" for repository, digest in _list_untagged(first, self.untagged)]
        title = "delete the layers that no image references"
        return Proposal([action(run, "clean", title, lambda: self._clean(first, run.targets), host=first.name)])

    def _clean(self, first: Connection, connections: Mapping[str, Connection]) -> None:
        with ExitStack() as stack:
            for connection in connections.values():
                stack.enter_context(connection.hold(_BLOCK_PUSHES))
            _require_in_sync(connections)
            before = _size(first)
            if self.untagged is not None:
                _delete_untagged(first, self.untagged)
            command = f"runuser -u {replication.USER} -- {_REGISTRY} garbage-collect {registry.CONFIG} >/dev/null"
            first.run(command, timeout=COLLECT_SECONDS).require()
            _require_in_sync(connections)
            self.freed = before - _size(first)


def _require_in_sync(connections: Mapping[str, Connection]) -> None:
    """Wait until the registry has replicated its images to all its hosts. Raises CheckFailed on timeout."""

    def in_sync() -> bool:
        return all(on_all(connections, lambda _name, host: host.run(f"{replication.PROGRAM} in-step").ok).values())

    time.sleep(SCAN_DELAY_SECONDS)
    if not poll(in_sync, SYNC_SECONDS, 1):
        hint = f"on each control-plane host: journalctl -u {replication.UNIT}"
        raise CheckFailed("cannot clean the registry: its hosts do not all have the same images", hint=hint)


def _size(connection: Connection) -> int:
    return int(connection.run(f"du -H --summarize --bytes {REGISTRY_STORAGE} | cut -f 1").require().text)


def _list_untagged(connection: Connection, before: datetime) -> list[tuple[str, str]]:
    listing = connection.run_script(LISTING, timeout=COLLECT_SECONDS).require().text
    return list(untagged_images(parse_listing(listing), before.timestamp()))


def _delete_untagged(connection: Connection, before: datetime) -> None:
    """Delete the manifests of old untagged images through the registry API."""
    lines = [
        f"{CURL} --show-error --fail --max-time 30 --request DELETE --unix-socket {registry.SOCKET}"
        f" {quote(f'http://registry/v2/{repository}/manifests/{digest}')}"
        for repository, digest in _list_untagged(connection, before)
    ]
    connection.run_script("\n".join(["set -e", *lines]), timeout=COLLECT_SECONDS).require()
