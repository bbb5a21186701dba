"""Decide whether a restore forks. It does on other hosts: after a disaster, nobody knows that the original is dead."""

import secrets
from dataclasses import replace
from datetime import UTC, datetime

from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.inventory.recover import cluster_in
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import Fork, Lineage, line_of
from kbootstrap.operations.runner.run import Run

_FORK = "fork"
"""The key in a run's memory for the ID of the fork that the restore begins."""


def begun_fork(run: Run) -> Fork | None:
    """Return the fork that this restore begins, or that the unfinished one has begun; None if it is in place."""
    return next((fork for fork in (run.cluster.forks or ())[:1] if fork.id == run.memory.get(_FORK)), None)


def with_fork(run: Run, backup: OpenBackup, arguments: str) -> Run:
    """Make the run's cluster a fork of the backup's, unless it is restored in place. `arguments` select the backup.

    The hosts record that with their identity, before the first change.
    """
    parent, begun, manifest = cluster_in(backup.archive), begun_fork(run), backup.archive.manifest
    if not begun and _is_in_place(run.cluster, parent, manifest.forks):
        return run
    fork = Fork(
        id=begun.id if begun else secrets.token_hex(4),
        began=begun.began if begun else max(datetime.now(UTC), backup.at),
        hosts=holder_addresses(run.cluster),
        backup=arguments,
        shared_until=backup.at,
        parent_hosts=holder_addresses(parent) if parent else {},
    )
    return with_lineage(run, (fork, *manifest.forks)).remembering(_FORK, fork.id)


def with_lineage(run: Run, forks: Lineage) -> Run:
    """Give the run's cluster, and the identity that its hosts record, this lineage."""
    return replace(run, cluster=replace(run.cluster, forks=forks), identity=replace(run.identity, forks=forks))


def holder_addresses(cluster: Cluster) -> dict[str, str]:
    """Return the addresses of the control-plane and etcd hosts, by name."""
    return {host.name: str(host.address) for host in (*cluster.control_planes, *cluster.etcd_members)}


def _is_in_place(cluster: Cluster, parent: Cluster | None, forks: Lineage) -> bool:
    if cluster.forks is None:
        return False
    if layout_of(cluster).tool and parent and line_of(forks) == line_of(cluster.forks):
        # Hosts that the tool has rebuilt with the backup's keys get the same identity from any operation.
        return not {*holder_addresses(cluster).values()}.isdisjoint(holder_addresses(parent).values())
    return True
