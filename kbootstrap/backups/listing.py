"""`backup list`: query the hosts for their backups and those at the targets."""

from dataclasses import replace
from datetime import UTC, datetime

from kbootstrap.agent.storage.moments import History
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.hosts import etcd_hosts
from kbootstrap.backups.volumes.runs import last_volume_runs
from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.backups import BackupListing
from kbootstrap.facts.installed.changes import RecordedChanges, unbroken_chains
from kbootstrap.health.status.backups import Overview, summarize
from kbootstrap.hosts.backup_program import BACKUPS, CHANGES, refresh
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def list_backups(cluster: Cluster, emit: Sink) -> Overview:
    """Query all reachable etcd hosts for their backups. One of them lists the targets, or else this machine."""
    with etcd_hosts(cluster, emit) as connections:
        first = next(iter(connections))
        is_fresh = _refresh_targets(cluster, connections[first], emit)
        by_host = on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS, CHANGES, STATUS)))
    backups = {name: facts[BACKUPS] for name, facts in by_host.items()}
    members = [facts[STATUS] for facts in by_host.values()]
    changes = {name: facts[CHANGES] for name, facts in by_host.items()}
    if not is_fresh:
        backups[first], changes[first] = list_from_here(cluster, backups[first], changes[first], emit)
    refreshed = first if cluster.settings.backup.targets else None
    overview = summarize(backups, refreshed, members, datetime.now(UTC), changes)
    return replace(overview, volumes=last_volume_runs(cluster, emit))


def next_backup_times(cluster: Cluster, emit: Sink) -> dict[str, str]:
    """When each etcd host's backup timer fires next; empty for a host without a timer."""
    with etcd_hosts(cluster, emit) as connections:
        return on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS,))[BACKUPS].next_run)


def _refresh_targets(cluster: Cluster, host: Connection, emit: Sink) -> bool:
    """Have a host list the backups at the targets again, and return whether it could."""
    try:
        if cluster.settings.backup.targets:
            refresh(host)
    except KbootstrapError as error:
        emit(Note(f"some targets could not be listed: {error.output or error.message}", host.name, "warning"))
        return False
    return True


def list_from_here(
    cluster: Cluster, listing: BackupListing, recorded: RecordedChanges, emit: Sink
) -> tuple[BackupListing, RecordedChanges]:
    """Replace a host's record of the targets with what this machine finds there. A bare host has no record."""
    locations, chains = dict(listing.locations), dict(recorded.chains)
    with target_sources(cluster, emit) as targets:
        for target in targets:
            try:
                copies = target.location().copies()
                history = History((), target.segments(), recorded.owner)
            except CommandFailed as error:
                emit(Note(f"{error.message}; the list has what it held before", level="warning"))
                continue
            emit(Note(f"{target.name} was listed from this machine"))
            locations[target.name], chains[target.name] = copies, unbroken_chains(history)
    return replace(listing, locations=locations), replace(recorded, chains=chains)
