"""`backup run`, `verify` and `prune`: run the backup script on the right hosts and parse its output."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import CommandFailed, InvalidInput, KbootstrapError
from kbootstrap.events import Note, PhaseFinished, PhaseStarted, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.backups import LOCAL
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, backs_up_volumes
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups import program
from kbootstrap.workflows.backups.hosts import BACKUPS, etcd_hosts
from kbootstrap.workflows.backups.install import install_backups
from kbootstrap.workflows.backups.volumes import back_up_volumes
from kbootstrap.workflows.hosts.leaders import leads_etcd
from kbootstrap.workflows.hosts.parallel import on_all, raise_failures

R = TypeVar("R")

LATEST = "latest"


@dataclass(frozen=True, slots=True)
class CopyCheck:
    """The result of verifying one copy of a backup; `location` is a host or a backup target."""

    location: str
    id: str
    ok: bool
    reason: str = ""


def run_backups(cluster: Cluster, limit: Sequence[str], emit: Sink) -> dict[str, str]:
    """Back up the volumes, if enabled, and then etcd, on the hosts in `limit`. Return etcd's backup IDs by host.

    etcd is backed up even if a volume fails. Raises the errors of `back_up_volumes` and `take_backups`.
    """
    hosts = apply_limit(cluster, limit) if limit else cluster.hosts
    if cluster.settings.managed_by:
        install_backups(cluster, "backup run", emit)
    with_volumes = [host for host in hosts if backs_up_volumes(cluster, host)]
    others = [host.name for host in hosts if limit and (host.is_etcd or host not in with_volumes)]
    failures, backup_ids = [], {}
    try:
        if with_volumes:
            back_up_volumes(cluster, with_volumes, emit)
    except KbootstrapError as error:
        failures.append(error)
    if others or not limit:
        try:
            backup_ids = take_backups(cluster, others, emit)
        except KbootstrapError as error:
            failures.append(error)
    for host, backup in backup_ids.items() if failures else ():
        emit(Note(f"etcd was backed up as {backup}", host))
    raise_failures(failures)
    return backup_ids


def take_backups(cluster: Cluster, limit: Sequence[str], emit: Sink) -> dict[str, str]:
    """Take a backup on each etcd host in `limit` in turn (default: the etcd leader). Return the backup IDs by host.

    Raises CommandFailed, Locked or HostsFailed. A failure on one host does not stop the others.
    """
    requested = [host.name for host in apply_limit(cluster, limit)] if limit else []
    others = sorted(set(requested) - {host.name for host in cluster.etcd_members})
    if others:
        raise InvalidInput(
            f"cannot take a backup on {', '.join(others)}: not an etcd host", hint="backups are taken on etcd members"
        )
    backup_ids: dict[str, str] = {}
    failures: list[KbootstrapError] = []
    with etcd_hosts(cluster, emit) as connections:
        missing = [name for name in requested if name not in connections]
        if missing:
            raise CommandFailed(f"no backup was taken, as these etcd hosts cannot be reached: {', '.join(missing)}")
        for name in requested or _leader(cluster, connections):
            started, error = time.monotonic(), None
            emit(PhaseStarted("backup", name))
            try:
                backup_ids[name] = program.take_backup(connections[name], emit)
            except KbootstrapError as failure:
                failures.append(failure)
                error = failure.message
            emit(PhaseFinished("backup", name, time.monotonic() - started, int(error is None), error))
    raise_failures(failures)
    return backup_ids


def _leader(cluster: Cluster, connections: Mapping[str, Connection]) -> list[str]:
    leads = on_all(connections, lambda _name, connection: leads_etcd(connection, layout_of(cluster).etcd_status))
    return [name for name, is_leader in leads.items() if is_leader] or [next(iter(connections))]


def verify_backups(cluster: Cluster, wanted: str | None, emit: Sink) -> list[CopyCheck]:
    """Verify every copy of a backup (an ID, `latest`, or None for all), on the hosts and at the targets."""
    with etcd_hosts(cluster, emit) as connections:
        backup = _newest_id(connections) if wanted == LATEST else wanted
        return _for_each_location(cluster, connections, lambda host, place: _verify(host, place, backup))


def _newest_id(connections: Mapping[str, Connection]) -> str:
    seen = on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS,))[BACKUPS])
    copies = [copy for view in seen.values() for place in view.locations.values() for copy in place]
    if not copies:
        raise CommandFailed("the hosts report no backups", hint="kbootstrap backup run")
    return max(copies, key=lambda copy: copy.created).id


def _verify(connection: Connection, place: str, backup: str | None) -> list[CopyCheck]:
    result = program.verify(connection, place, backup)
    results = []
    for line in result.text.splitlines():
        word, where, name, *reason = line.split(" ", 3)
        results.append(CopyCheck(connection.name if where == LOCAL else where, name, word == "ok", "".join(reason)))
    if not result.ok and all(copy.ok for copy in results):
        raise CommandFailed(program.last_error(result) or "the backup copies cannot be read", host=result.host)
    return results


def prune_backups(cluster: Cluster, emit: Sink, *, dry_run: bool) -> list[tuple[str, str]]:
    """Delete the backup copies outside the retention policy, unless `dry_run`. Return their locations and IDs."""
    with etcd_hosts(cluster, emit) as connections:
        return _for_each_location(cluster, connections, lambda host, place: _prune(host, place, dry_run=dry_run))


def _prune(connection: Connection, place: str, *, dry_run: bool) -> list[tuple[str, str]]:
    deleted = [line.split(" ", 1) for line in program.prune(connection, place, dry_run=dry_run)]
    return [(connection.name if where == LOCAL else where, name) for where, name in deleted]


def _for_each_location(
    cluster: Cluster, connections: Mapping[str, Connection], work: Callable[[Connection, str], list[R]]
) -> list[R]:
    """Run `work` on every host for its local backups, and on the first host for each target. Join the results."""
    local = on_all(connections, lambda _name, connection: work(connection, LOCAL))
    first = next(iter(connections.values()))
    remote = [work(first, target) for target in cluster.settings.backup.targets]
    return [each for results in (*local.values(), *remote) for each in results]
