"""`backup prune` for volumes. The nodes apply the retention policy; at append-only targets, they only propose."""

import re
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.volumes.config import REPOSITORY_NAME
from kbootstrap.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.backups.volumes.index import parse_indexes
from kbootstrap.backups.volumes.runs import run_on_nodes
from kbootstrap.components.cluster.volume_backup import SUBDIRECTORY, orphan_days
from kbootstrap.operations.runner.run import Run


def prune_volumes(run: Run, *, dry_run: bool) -> list[tuple[str, str]]:
    """Delete expired snapshots and repositories, and return their targets and names. Raises CommandFailed or Locked."""
    cluster, targets = run.cluster, run.cluster.settings.backup.targets
    expired = run_on_nodes(cluster, "prune --dry-run" if dry_run else "prune", run.emit)
    dropped = [line for line in expired if not targets[line[0]].append_only]
    if dropped != expired:
        with target_sources(cluster, run.emit, pruning=True) as sources:
            for source in sources:
                for name in (name for target, name, _ in expired if target == source.name):
                    if _may_delete(run, source, name):
                        dropped.append((source.name, name, ""))
                        if not dry_run:
                            _delete_repository(source, name)
    return [(target, f"{SUBDIRECTORY}/{name} {snapshot}".rstrip()) for target, name, snapshot in dropped]


def _may_delete(run: Run, source: TargetDirectory, name: str) -> bool:
    """Check a node's proposal. A compromised node can add index files, but none that make a repository look older."""
    if not re.fullmatch(REPOSITORY_NAME, name):
        return False
    keep = run.cluster.settings.backup.keep
    repositories, _ = parse_indexes(source.concatenate(SUBDIRECTORY, f"{name}.*"))
    owners = {index.cluster_uid for repository in repositories for index in repository.indexes}
    now = datetime.now(UTC)
    newest = max((snapshot.time for repository in repositories for snapshot in repository.snapshots), default=now)
    return owners <= {"", run.identity.id} and now - newest > timedelta(max(keep.protected_days, orphan_days(keep)))


def _delete_repository(source: TargetDirectory, name: str) -> None:
    """Delete `config` first, which ends the offer of its backups, and the indexes last, which a rerun needs."""
    files = source.files(SUBDIRECTORY)
    for prefix in (f"{name}/config", f"{name}/", f"{name}."):
        if paths := [f"{SUBDIRECTORY}/{path}" for path in files if path.startswith(prefix)]:
            source.delete(paths)
