"""`registry restore`: restore images from a backup target."""

from kbootstrap.components.control_plane.backup import SCRIPT
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import quote
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.hosts.phases import reported_phase

SECONDS = 12 * 3600.0
"""Enough for half a terabyte at 12 MB/s."""


def restore_images(cluster: Cluster, target: str, emit: Sink) -> None:
    """Copy the registry's images from a backup target to one host, which replicates them to the others.

    Raises InvalidInput, Unreachable, CommandFailed.
    """
    targets = cluster.settings.backup.targets
    if target not in targets:
        hint = f"one of {', '.join(targets)}" if targets else "the inventory has none: see `backup.targets`"
        raise InvalidInput(f"{target} is not a backup target", hint=hint)
    if not cluster.settings.registry.backed_up:
        raise InvalidInput(
            "cannot restore images: the inventory does not copy images to backup targets",
            hint="registry: {backup: true}",
        )
    host = next((host for host in cluster.control_planes if host.is_etcd), None)
    if host is None:
        raise InvalidInput(
            "images cannot be restored: no control-plane host takes backups, as etcd runs on other hosts"
        )
    with connect_hosts(cluster, [host]) as connections, reported_phase(emit, "images", host.name):
        connections[host.name].run(f"{SCRIPT} fetch-images {quote(target)}", timeout=SECONDS).require()
