"""`registry clean`: frees the room of layers that no image has any more.

Docker's collector deletes what no image had when it began, so nobody may push meanwhile, on any host. What it deletes
on one host goes on the others as well.
"""

import time
from collections.abc import Mapping
from contextlib import ExitStack
from datetime import datetime, timedelta

from tenacity import RetryError, Retrying, retry_if_not_result, stop_after_delay, wait_fixed

from kbootstrap.components.host.system import IMAGES
from kbootstrap.components.registry import copies, registry
from kbootstrap.engine.lock import locked, new_owner
from kbootstrap.errors import CheckFailed
from kbootstrap.events import Sink
from kbootstrap.facts.curl import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.phases import phase
from kbootstrap.workflows.hosts.access import reached, require_all
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.registry.manifests import LISTING, abandoned, parse

COLLECT_SECONDS = 3600.0
"""A terabyte of images on a slow disk."""
IN_STEP_SECONDS = 600.0
"""For the last pushes to reach all hosts."""
NOTICED_SECONDS = 3.0
"""Syncthing looks at what has changed a second later."""

_CLOSED = f"trap 'rm -f {registry.CLOSED}' EXIT; touch {registry.CLOSED} && echo closed && cat"
"""Ends with this machine or the connection: then people push again."""


def clean(cluster: Cluster, emit: Sink, now: datetime, untagged: timedelta | None = None) -> int:
    """The octets that were freed on each host. With `untagged`, images without a tag go, too, if they are that old.

    Raises Unreachable, HostsFailed, Locked, CheckFailed and CommandFailed.
    """
    with reached(cluster, cluster.control_planes) as (connections, failures), ExitStack() as closed:
        require_all(failures)
        closed.enter_context(locked(connections, new_owner("registry clean")))
        first = next(iter(connections.values()))
        closed.enter_context(phase(emit, "clean", first.name))
        for connection in connections.values():
            closed.enter_context(connection.hold(_CLOSED))
        _require_in_step(connections)
        before = _size(first)
        if untagged is not None:
            _forget(first, now - untagged)
        command = f"runuser -u {copies.USER} -- {registry.PROGRAM} garbage-collect {registry.CONFIG} >/dev/null"
        first.run(command, timeout=COLLECT_SECONDS).require()
        _require_in_step(connections)
        return before - _size(first)


def _require_in_step(connections: Mapping[str, Connection]) -> None:
    """Raises CheckFailed if some host does not have what the others have."""

    def in_step() -> bool:
        return all(on_all(connections, lambda _name, host: host.run(f"{copies.PROGRAM} in-step").ok).values())

    time.sleep(NOTICED_SECONDS)
    retrying = Retrying(stop=stop_after_delay(IN_STEP_SECONDS), wait=wait_fixed(1), retry=retry_if_not_result(bool))
    try:
        retrying(in_step)
    except RetryError as error:
        hint = f"on each control-plane host: journalctl -u {copies.UNIT}"
        raise CheckFailed("the registry's hosts do not all have the same images", hint=hint) from error


def _size(connection: Connection) -> int:
    return int(connection.run(f"du -H --summarize --bytes {IMAGES} | cut -f 1").require().text)


def _forget(connection: Connection, before: datetime) -> None:
    """Deletes the manifests of abandoned images, by the registry itself."""
    found = parse(connection.run_script(LISTING, timeout=COLLECT_SECONDS).require().text)
    lines = [
        f"{CURL} --show-error --fail --max-time 30 --request DELETE --unix-socket {registry.SOCKET}"
        f" {quote(f'http://registry/v2/{repository}/manifests/{digest}')}"
        for repository, digest in abandoned(found, before.timestamp())
    ]
    connection.run_script("\n".join(["set -e", *lines]), timeout=COLLECT_SECONDS).require()
