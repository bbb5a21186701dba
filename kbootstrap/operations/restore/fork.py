"""Decide whether a restore forks. It does on other hosts: after a disaster, nobody knows that the original is dead."""

import secrets
from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.storage.lines import line_directory
from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.inventory.recover import cluster_in
from kbootstrap.backups.volumes.restore import VolumeRestore
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, holder_addresses
from kbootstrap.model.forks import Fork, Lineage, describe_line, line_of, shared_past
from kbootstrap.operations.runner.run import Run

_FORK = "fork"
"""The key in a run's memory for the ID of the fork that the restore begins."""
_LATELY = timedelta(days=2)


def begun_fork(run: Run) -> Fork | None:
    """Return the fork that this restore begins, or that the unfinished one has begun; None if it is in place."""
    return next((fork for fork in (run.cluster.forks or ())[:1] if fork.id == run.memory.get(_FORK)), None)


def with_fork(run: Run, backup: OpenBackup, arguments: str) -> Run:
    """Make the run's cluster a fork of the backup's, unless it is restored in place. `arguments` select the backup.

    The hosts record that with their identity, before the first change.
    """
    parent, begun, manifest = cluster_in(backup.archive), begun_fork(run), backup.archive.manifest
    if begun and begun.id in shared_past(manifest.forks):  # the unfinished restore's cluster has taken this backup
        return run.forgetting([_FORK])
    if not begun and _is_in_place(run.cluster, parent, manifest.forks):
        return run
    fork = Fork(
        id=begun.id if begun else secrets.token_hex(4),
        began=begun.began if begun else max(datetime.now(UTC), backup.at).astimezone(UTC),
        hosts=holder_addresses(run.cluster),
        backup=arguments,
        revision=backup.revision,
        shared_until=begun.shared_until if begun and begun.backup == arguments else backup.at,
        parent_hosts=holder_addresses(parent) if parent else {},
    )
    return with_lineage(run, (fork, *manifest.forks)).remembering(_FORK, fork.id)


def with_lineage(run: Run, forks: Lineage) -> Run:
    """Give the run's cluster, and the identity that its hosts record, this lineage."""
    return replace(run, cluster=replace(run.cluster, forks=forks), identity=replace(run.identity, forks=forks))


def with_volumes(run: Run, volumes: Iterable[VolumeRestore]) -> Run:
    """Count the volumes that a new fork gets, which may be later than etcd's data, as its past."""
    if (fork := begun_fork(run)) is None:
        return run
    until = max((fork.shared_until, *(volume.backup.snapshot.time for volume in volumes if volume.backup)))
    return with_lineage(run, (fork.model_copy(update={"shared_until": until}), *(run.cluster.forks or ())[1:]))


def describe_fork(run: Run, backup: OpenBackup) -> Iterator[str]:
    """Say in a restore's plan that it forks, or that the backup is not of the cluster's own past."""
    manifest, forks = backup.archive.manifest, run.cluster.forks or ()
    line, past = line_of(manifest.forks), shared_past(forks)
    if fork := begun_fork(run):
        age = timedelta(seconds=max(0, round((datetime.now(UTC) - backup.line_written).total_seconds())))
        lately = f" It saved data {age} ago, and may still be running." if age < _LATELY else ""
        yield (
            f"These are other hosts, so they become the fork {fork.id} of {describe_line(line)}, and get its keys."
            f"{lately} Their backups go to {line_directory(run.cluster.name, fork.id)}, and neither cluster prunes or"
            " prefers the other's."
        )
    elif line not in past or backup.at > (past[line] or backup.at):
        yield f"This backup and its volumes are of {describe_line(line)}; this is {describe_line(line_of(forks))}."


def _is_in_place(cluster: Cluster, parent: Cluster | None, forks: Lineage) -> bool:
    if cluster.forks is None:
        return False
    if layout_of(cluster).tool and parent and line_of(forks) == line_of(cluster.forks):
        # Hosts that the tool has rebuilt with the backup's keys get the same identity from any operation.
        return not {*holder_addresses(cluster).values()}.isdisjoint(holder_addresses(parent).values())
    return True
