"""What a cluster's parent and other forks have at the targets. No host prunes that."""

import shlex
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.storage.lines import line_filters, measure_line
from kbootstrap.backups.archives.sources import backup_time
from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.components.etcd.backup import remote_path
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.health.status.backups import OtherLine
from kbootstrap.hosts import backup_program
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import shared_past
from kbootstrap.transport.connection import Connection

_QUIET = timedelta(days=31)
"""For how long after its last backup an ancestor may still be running: it is production if this cluster is a test."""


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
