"""The hosts that take backups."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection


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
        yield reachable_members(cluster, connections, failures, emit)


def reachable_members(
    cluster: Cluster, connections: Mapping[str, Connection], failures: Mapping[str, KbootstrapError], emit: Sink
) -> dict[str, Connection]:
    """Select the connections to etcd hosts, and warn of the others. Raises Unreachable if there is none."""
    members = {host.name: connections[host.name] for host in cluster.etcd_members if host.name in connections}
    for failure in (failures[host.name] for host in cluster.etcd_members if host.name in failures):
        if not members:
            raise failure
        emit(Note(f"cannot be queried: {failure.message}", host=failure.host, level="warning"))
    return members
