"""Reports the lines of the cluster's parent and of other forks, which this host never changes."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.agent.backup.config import Config
from kbootstrap.agent.batch import explained
from kbootstrap.agent.storage.lines import FORKS, cluster_directory, line_filters, measure_line, parse_forks
from kbootstrap.agent.storage.rclone import Rclone
from kbootstrap.agent.system import log

_SIZES = ("--recursive", "--fast-list", "--files-only", "--format", "sp", "--separator", " ")


def show_other_lines(config: Config, name: str) -> None:
    """Print `FORK,BYTES,NEWEST_BACKUP` for each other line at a target. It may take long, so it holds no lock."""
    with TemporaryDirectory(prefix="etcd-backup.") as work, explained(f"{name} cannot be read"):
        rclone = Rclone(config.targets[name], Path(work))
        top = cluster_directory(rclone.path, config.fork)
        for fork in ("", *parse_forks(rclone.lsf(f"{top}/{FORKS}") or ())):
            if fork != config.fork and (rows := rclone.lsf(top, *_SIZES, *line_filters(fork))):
                size, newest = measure_line(rows)
                log(f"{fork},{size},{newest}")
