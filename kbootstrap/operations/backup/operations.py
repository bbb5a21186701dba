"""`backup run`, `verify` and `prune`: run the backup script on the right hosts and parse its output.

For volumes, the nodes apply the retention policy; at append-only targets, they only propose.
"""

import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial

from kbootstrap.agent.storage.lines import VOLUMES
from kbootstrap.agent.storage.names import LOCAL, fork_of, owner_of
from kbootstrap.agent.volumes.config import REPOSITORY_NAME
from kbootstrap.backups.archives.pruning import prune_target
from kbootstrap.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.backups.hosts import etcd_hosts, reachable_members, require_configured
from kbootstrap.backups.volumes.checks import verify_volumes
from kbootstrap.backups.volumes.index import parse_indexes
from kbootstrap.backups.volumes.runs import back_up_volumes, run_on_nodes
from kbootstrap.components.cluster import volume_default
from kbootstrap.components.cluster.volume_backup import orphan_days
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, CommandFailed, InvalidInput, KbootstrapError
from kbootstrap.events import Note, PhaseFinished, PhaseStarted, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.backups import by_latest_data
from kbootstrap.facts.installed.signing import signers_on
from kbootstrap.hosts import backup_program
from kbootstrap.hosts.backup_program import BACKUPS
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.hosts.leaders import leads_etcd
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes
from kbootstrap.model.forks import line_of
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.signers import known_signers
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all, raise_failures

LATEST = "latest"


@dataclass(frozen=True, slots=True)
class CopyCheck:
    """The result of verifying one copy of a backup; `location` is a host or a backup target."""

    location: str
    id: str
    ok: bool
    reason: str = ""


@dataclass(frozen=True, slots=True)
class TakeBackups:
    """Backs up the volumes, if enabled, and then etcd, even if a volume fails. The summary gets etcd's backup IDs."""

    limit: tuple[str, ...] = ()
    request = Request(Kind.BACKUP, "backup run")

    def needs(self, cluster: Cluster) -> Needs:
        hosts = apply_limit(cluster, self.limit)
        useful = [host for host in hosts if host.is_etcd or backs_up_volumes(cluster, host)]
        if self.limit and (others := [host.name for host in hosts if host not in useful]):
            message = f"cannot take a backup on {', '.join(others)}: not an etcd host"
            raise InvalidInput(message, hint="backups are taken on etcd members")
        return backup_needs(cluster, useful)

    def propose(self, run: Run) -> Proposal[dict[str, str]]:
        created: dict[str, str] = {}
        facts = gather_facts_over(run.cluster, run.connections, partial(volume_default.facts, run.cluster)).seen
        if objection := volume_default.objection(run.cluster, facts):
            run.emit(Note(f"withheld: {objection}", level="warning"))
            run = replace(run, cluster=volume_default.decline(run.cluster))
        return Proposal(
            run, [action("backup", "take a backup", partial(self._take, created), reported=False)], summary=created
        )

    def _take(self, created: dict[str, str], run: Run) -> None:
        hosts, failures = apply_limit(run.cluster, self.limit), []
        try:
            back_up_volumes(
                run,
                [host.name for host in hosts if backs_up_volumes(run.cluster, host)],
                run.emit,
            )
        except KbootstrapError as error:
            failures.append(error)
        try:
            if requested := [host.name for host in hosts if host.is_etcd]:
                members = reachable_members(run.cluster, run.connections, run.unreachable, run.emit)
                created |= _back_up_etcd(run.cluster, members, requested if self.limit else (), run.emit)
        except KbootstrapError as error:
            failures.append(error)
        for host, backup in created.items() if failures else ():
            run.emit(Note(f"etcd was backed up as {backup}", host))
        raise_failures(failures)


def take_backups(cluster: Cluster, hosts: Sequence[str], emit: Sink) -> dict[str, str]:
    """Take a backup on each of these etcd hosts in turn (default: the etcd leader). Return the backup IDs by host.

    Raises CommandFailed, Locked or HostsFailed. A failure on one host does not stop the others.
    """
    with etcd_hosts(cluster, emit) as connections:
        return _back_up_etcd(cluster, connections, hosts, emit)


def _back_up_etcd(
    cluster: Cluster, connections: Mapping[str, Connection], requested: Sequence[str], emit: Sink
) -> dict[str, str]:
    if missing := [name for name in requested if name not in connections]:
        raise CommandFailed(f"no backup was taken, as these etcd hosts cannot be reached: {', '.join(missing)}")
    backup_ids: dict[str, str] = {}
    failures: list[KbootstrapError] = []
    for name in requested or _leader(cluster, connections):
        started, error = time.monotonic(), None
        emit(PhaseStarted("backup", name))
        try:
            backup_ids[name] = backup_program.take_backup(connections[name], emit)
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
    """Verify every copy of a backup (an ID, `latest`, or None for all). Without an ID, also the volumes."""
    with etcd_hosts(cluster, emit) as connections:
        backup = _newest_id(connections) if wanted == LATEST else wanted
        checks = _for_each_location(cluster, connections, lambda host, place: _verify(host, place, backup))
    volumes = verify_volumes(cluster, emit, everything=wanted is None) if wanted in (None, LATEST) else ()
    return [*checks, *(CopyCheck(*result) for result in volumes)]


def _newest_id(connections: Mapping[str, Connection]) -> str:
    listings = on_all(connections, lambda _name, connection: read_facts(connection, (BACKUPS,))[BACKUPS])
    copies = [copy for view in listings.values() for place in view.locations.values() for copy in place]
    copies = [copy for copy in copies if fork_of(copy.id) in {view.fork for view in listings.values()}]
    copies = [copy for copy in copies if not copy.author.fault] or copies
    if not copies:
        raise CommandFailed("the hosts report no backups", hint=Advice("{} takes one", "backup run"))
    return by_latest_data(copies, datetime.now(UTC))[0]


def _verify(connection: Connection, place: str, backup: str | None) -> list[CopyCheck]:
    result = backup_program.verify(connection, place, backup)
    results = []
    for line in result.text.splitlines():
        word, where, name, *reason = line.split(" ", 3)
        results.append(CopyCheck(connection.name if where == LOCAL else where, name, word == "ok", "".join(reason)))
    if not result.ok and all(copy.ok for copy in results):
        raise CommandFailed(backup_program.last_error(result) or "the backup copies cannot be read", host=result.host)
    return results


@dataclass(frozen=True, slots=True)
class PruneBackups:
    """Deletes the backup copies outside the retention policy. The summary gets their locations and IDs."""

    request = Request(Kind.BACKUP, "backup prune")

    def needs(self, cluster: Cluster) -> Needs:
        return backup_needs(cluster, cluster.etcd_members)

    def propose(self, run: Run) -> Proposal[list[tuple[str, str]]]:
        members = reachable_members(run.cluster, run.connections, run.unreachable, run.emit)
        dropped: list[tuple[str, str]] = []

        def prune(run: Run) -> None:
            dropped.extend(_for_each_location(run.cluster, members, partial(_prune, dry_run=run.dry_run)))
            dropped.extend(_prune_append_only(run))
            dropped.extend(prune_volumes(run, dry_run=run.dry_run))

        if run.dry_run:  # a real run does not list first: a target that is down must not keep the hosts' disks full
            prune(run)
        return Proposal(run, [action("prune", "delete expired backups", prune, reported=False)], summary=dropped)


def _prune_append_only(run: Run) -> list[tuple[str, str]]:
    settings, fork, dropped = run.cluster.settings.backup, line_of(run.cluster.forks), []
    for name, wanted in settings.targets.items():
        if wanted.append_only and not wanted.prune_account:
            run.emit(Note(f"the target {name} is append-only and has no `prune_account`, so it is not pruned"))
        elif wanted.append_only:
            days = settings.keep.protected_days
            run.emit(Note(f"the append-only target {name} keeps all of the last {days} days (`keep.protected_days`)"))
    with target_sources(run.cluster, run.emit, pruning=True) as targets:
        for target in (directory.of_line(fork) for directory in targets):
            signers = known_signers(run.cluster) | signers_on(run.connections_to(run.cluster.etcd_members))
            expired = prune_target(
                target, owner_of(run.identity.id, fork), signers, settings.keep, datetime.now(UTC), dry_run=run.dry_run
            )
            dropped += [(target.name, name) for name in expired]
    return dropped


def _prune(connection: Connection, place: str, *, dry_run: bool) -> list[tuple[str, str]]:
    deleted = [line.split(" ", 1) for line in backup_program.prune(connection, place, dry_run=dry_run)]
    return [(connection.name if where == LOCAL else where, name) for where, name in deleted]


def _for_each_location[R](
    cluster: Cluster, connections: Mapping[str, Connection], work: Callable[[Connection, str], list[R]]
) -> list[R]:
    """Run `work` on every host for its local backups, and on the first host for each target. Join the results."""
    local = on_all(connections, lambda _name, connection: work(connection, LOCAL))
    first = next(iter(connections.values()))
    remote, failures = [], []
    for target in cluster.settings.backup.targets:
        try:
            remote.append(work(first, target))
        except CommandFailed as error:  # the other targets are still pruned and verified
            failures.append(error)
    raise_failures(failures)
    return [each for results in (*local.values(), *remote) for each in results]


def backup_needs(cluster: Cluster, hosts: Sequence[Host], *, lock: bool = False) -> Needs:
    """Return the needs of an operation that works with those of the hosts that respond, even in maintenance."""
    require_configured(cluster)
    names, everyone = tuple(host.name for host in hosts), [host.name for host in cluster.hosts]
    return Needs(names, optional=names, including=everyone, if_lost=None, lock=lock)


def prune_volumes(run: Run, *, dry_run: bool) -> list[tuple[str, str]]:
    """Delete expired snapshots and repositories, and return their targets and names. Raises CommandFailed or Locked."""
    cluster, targets = run.cluster, run.cluster.settings.backup.targets
    expired = run_on_nodes(cluster, sh(t"prune --dry-run") if dry_run else sh(t"prune"), run.emit)
    dropped = [line for line in expired if not targets[line[0]].append_only]
    if dropped != expired:
        with target_sources(cluster, run.emit, pruning=True) as sources:
            for source in (directory.volumes_of(line_of(cluster.forks)) for directory in sources):
                for name in (name for target, name, _ in expired if target == source.name):
                    if _may_delete(run, source, name):
                        dropped.append((source.name, name, ""))
                        if not dry_run:
                            _delete_repository(source, name)
    return [(target, f"{VOLUMES}/{name} {snapshot}".rstrip()) for target, name, snapshot in dropped]


def _may_delete(run: Run, source: TargetDirectory, name: str) -> bool:
    """Check a node's proposal. A compromised node can add index files, but none that make a repository look older."""
    if not re.fullmatch(REPOSITORY_NAME, name):
        return False
    keep = run.cluster.settings.backup.keep
    repositories, _ = parse_indexes(source.concatenate("", f"{name}.*"))
    owners = {index.cluster_uid for repository in repositories for index in repository.indexes}
    now = datetime.now(UTC)
    newest = max((snapshot.time for repository in repositories for snapshot in repository.snapshots), default=now)
    return owners <= {"", run.identity.id} and now - newest > timedelta(max(keep.protected_days, orphan_days(keep)))


def _delete_repository(source: TargetDirectory, name: str) -> None:
    """Delete `config` first, which ends the offer of its backups, and the indexes last, which a rerun needs."""
    files = source.files("")
    for prefix in (f"{name}/config", f"{name}/", f"{name}."):
        if paths := [path for path in files if path.startswith(prefix)]:
            source.delete(paths)
