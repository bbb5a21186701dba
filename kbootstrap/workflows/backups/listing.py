"""`backup list`: query the hosts for their backups and those at the targets."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups.hosts import etcd_hosts
from kbootstrap.workflows.backups.volumes.runs import last_volume_runs
from kbootstrap.workflows.hosts.backup_program import BACKUPS, CHANGES, refresh
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.status.backups import Overview, summarize


def list_backups(cluster: Cluster, emit: Sink) -> Overview:
    """Query all reachable etcd hosts for their backups. One host also lists the targets."""
    with etcd_hosts(cluster, emit) as connections:
        refreshed = _refresh_targets(cluster, connections, emit)
        seen = on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS, CHANGES, STATUS)))
    found = {name: facts[BACKUPS] for name, facts in seen.items()}
    members = [facts[STATUS] for facts in seen.values()]
    changes = {name: facts[CHANGES] for name, facts in seen.items()}
    overview = summarize(found, refreshed, members, datetime.now(UTC), changes)
    return replace(overview, volumes=last_volume_runs(cluster, emit))


def next_backup_times(cluster: Cluster, emit: Sink) -> dict[str, str]:
    """When each etcd host's backup timer fires next; empty for a host without a timer."""
    with etcd_hosts(cluster, emit) as connections:
        return on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS,))[BACKUPS].next_run)


def _refresh_targets(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> str | None:
    """Have one host list the backups at the targets again. Return that host's name; None if there are no targets."""
    if not cluster.settings.backup.targets:
        return None
    name, connection = next(iter(connections.items()))
    try:
        refresh(connection)
    except KbootstrapError as error:
        emit(Note(f"some targets could not be listed: {error.output or error.message}", name, "warning"))
    return name
