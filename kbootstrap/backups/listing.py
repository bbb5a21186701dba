"""`backup list`: query the hosts for their backups and those at the targets."""

import shlex
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.storage.lines import line_filters, measure_line
from kbootstrap.agent.storage.moments import History
from kbootstrap.backups.archives.lines import select_line
from kbootstrap.backups.archives.sources import LATEST, backup_time
from kbootstrap.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.backups.hosts import etcd_hosts
from kbootstrap.backups.volumes.runs import last_volume_runs
from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.components.etcd.backup import remote_path
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.backups import BackupListing
from kbootstrap.facts.installed.changes import RecordedChanges, unbroken_chains
from kbootstrap.health.status.backups import OtherLine, Overview, summarize
from kbootstrap.hosts import backup_program
from kbootstrap.hosts.backup_program import BACKUPS, CHANGES, refresh
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import shared_past
from kbootstrap.records.signers import known_signers
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_QUIET = timedelta(days=31)
"""For how long after its last backup an ancestor may still be running: it is production if this cluster is a test."""


def list_backups(cluster: Cluster, emit: Sink) -> Overview:
    """Query all reachable etcd hosts for their backups. One of them lists the targets, or else this machine."""
    with etcd_hosts(cluster, emit) as connections:
        first = next(iter(connections))
        is_fresh = _refresh_targets(cluster, connections[first], emit)
        by_host = on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS, CHANGES, STATUS)))
        cluster = replace(cluster, forks=by_host[first][BACKUPS].forks)
        others = other_lines_by_host(cluster, connections[first], emit) if is_fresh else []
    backups = {name: facts[BACKUPS] for name, facts in by_host.items()}
    members = [facts[STATUS] for facts in by_host.values()]
    changes = {name: facts[CHANGES] for name, facts in by_host.items()}
    if not is_fresh:
        backups[first], changes[first], others = list_from_here(cluster, backups[first], changes[first], emit)
    refreshed = first if cluster.settings.backup.targets else None
    overview = summarize(backups, refreshed, members, datetime.now(UTC), changes)
    return replace(overview, volumes=last_volume_runs(cluster, emit), other_lines=tuple(others))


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
) -> tuple[BackupListing, RecordedChanges, list[OtherLine]]:
    """Replace a host's record of the targets with what this machine finds there, and add the other lines.

    A bare host has no record. It gets the line that `restore` would choose, or else the original's.
    """
    locations, chains, others = dict(listing.locations), dict(recorded.chains), []
    signers = known_signers(cluster).union(listing.key.trusted if listing.key else ())
    with target_sources(cluster, emit) as targets:
        line = listing.fork
        with suppress(KbootstrapError):
            line = select_line(cluster, LATEST, None, targets, signers, ignore)
        for target in targets:
            try:
                own = target.of_line(line)
                copies, history = own.location().copies(signers), History((), own.segments(), recorded.owner)
                if listing.forks is None and copies:
                    listing = replace(listing, forks=copies[0].forks)
                others += other_lines_at(replace(cluster, forks=listing.forks), target, line)
            except CommandFailed as error:
                emit(Note(f"{error.message}; the list has what it held before", level="warning"))
                continue
            emit(Note(f"{target.name} was listed from this machine"))
            locations[target.name], chains[target.name] = copies, unbroken_chains(history)
    return replace(listing, locations=locations), replace(recorded, chains=chains), others


def other_lines_by_host(cluster: Cluster, host: Connection, emit: Sink) -> list[OtherLine]:
    """Have an etcd host measure the other lines at all targets."""
    lines = []
    for target in cluster.settings.backup.targets:
        try:
            rows = backup_program.show_other_lines(host, target)
        except KbootstrapError as error:
            emit(Note(f"the backups of other forks are not listed: {error.message}", host.name, "warning"))
        else:
            lines += [_line(cluster, target, fork, int(size), newest) for fork, size, newest in rows]
    return lines


def other_lines_at(cluster: Cluster, target: TargetDirectory, own: str) -> list[OtherLine]:
    """Measure the lines other than `own` at a target, from this machine. Raises CommandFailed."""
    others = (fork for fork in ("", *target.forks()) if fork != own)
    listed = ((fork, target.rows("", "--recursive", "--fast-list", *line_filters(fork))) for fork in others)
    return [_line(cluster, target.name, fork, *measure_line(rows)) for fork, rows in listed if rows]


def _line(cluster: Cluster, target: str, fork: str, size: int, newest: str) -> OtherLine:
    forks, path = cluster.forks or (), remote_path(target, cluster.settings.backup.targets[target], cluster.name)
    is_ancestor, written = fork in shared_past(forks), backup_time(cluster.name, newest)
    may_run = is_ancestor and written is not None and datetime.now(UTC) - written < _QUIET
    deletion = "" if may_run else shlex.join(("rclone", "delete", path, *line_filters(fork)))
    return OtherLine(target, fork, is_ancestor, size, newest, deletion)
