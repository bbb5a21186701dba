"""Where a cluster and its forks keep their backups at a target. Each writes and prunes only its own *line*.

| Line | etcd and images | Volumes |
| --- | --- | --- |
| the original's | `CLUSTER/` | `CLUSTER/volumes/` |
| that of the fork ID | `CLUSTER/forks/ID/` | `CLUSTER/volumes/ID/` |

Releases without forks do not enter a fork's directories, and an account for `CLUSTER/volumes/` covers its volumes.
`fork` is always a fork's ID, or empty for the original.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from kbootstrap.agent.storage.names import BACKUP_ID, FORK_ID

FORKS = "forks"
VOLUMES = "volumes"


def line_directory(cluster: str, fork: str) -> str:
    """Return the directory of a line's backups of etcd, given that of the cluster."""
    return f"{cluster}/{FORKS}/{fork}" if fork else cluster


def volume_directory(cluster: str, fork: str) -> str:
    """Return the directory of a line's restic repositories, given that of the cluster."""
    return f"{cluster}/{VOLUMES}/{fork}" if fork else f"{cluster}/{VOLUMES}"


def cluster_directory(directory: str, fork: str) -> str:
    """Return the cluster's directory, given that of a line's backups of etcd."""
    return directory.rsplit("/", 2)[0] if fork else directory


def parse_forks(directories: Iterable[str]) -> list[str]:
    """Return the IDs among the names in `CLUSTER/forks/`."""
    return sorted(name for name in (entry.rstrip("/") for entry in directories) if re.fullmatch(FORK_ID, name))


def line_filters(fork: str) -> tuple[str, ...]:
    """Return rclone's options that select a line's files in the cluster's directory."""
    if fork:
        return f"--include={line_directory('', fork)}/**", f"--include={volume_directory('', fork)}/**"
    return f"--exclude={line_directory('', '*')}/**", f"--exclude={volume_directory('', '?' * 8)}/**"


def measure_line(rows: Iterable[str]) -> tuple[int, str]:
    """Return the bytes of a line and the ID of its newest backup, if any, from a row `SIZE PATH` for each file."""
    files = [(int(size), path.rpartition("/")[2]) for size, _, path in (row.partition(" ") for row in rows)]
    backups = (name.partition(".")[0] for _, name in files if name.endswith(".tar.age"))
    return sum(size for size, _ in files), max(filter(BACKUP_ID.fullmatch, backups), default="")
