"""The hosts that take backups, and the facts that list their backups."""

from collections.abc import Iterator
from contextlib import contextmanager

from kbootstrap.components.control_plane import backup
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.backups import HostBackups
from kbootstrap.facts.installed.changes import HostChanges
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.access import connect_reachable

BACKUPS = HostBackups(backup.DIRECTORY, backup.TARGET_CACHE, backup.LAST_RESULT, backup.TIMER)
CHANGES = HostChanges(backup.SCRIPT)


def require_configured(cluster: Cluster) -> None:
    """Raise InvalidInput if the inventory does not enable backups."""
    if not cluster.settings.backup.on:
        raise InvalidInput(
            "the inventory has no recipients for backups (age public keys), so backups are not enabled",
            hint="age-keygen -o backup.key; then in the inventory backup: {recipients: [age1…]}, and "
            + layout_of(cluster).backup_installer,
        )


@contextmanager
def etcd_hosts(cluster: Cluster, emit: Sink) -> Iterator[dict[str, Connection]]:
    """Connect to the reachable etcd hosts; one is enough. Raises Unreachable if there is none."""
    require_configured(cluster)
    with connect_reachable(cluster, cluster.etcd_members) as (connections, failures):
        if not connections:
            raise next(iter(failures.values()))
        for failure in failures.values():
            emit(Note(f"cannot be queried: {failure.message}", host=failure.host, level="warning"))
        yield connections
