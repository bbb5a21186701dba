"""Copies of the image registry's files at a target.

Layers never change, so only new ones are sent. Nothing is deleted there: a registry that has lost its images would
otherwise lose their copies as well.
"""

from __future__ import annotations

import time
from pathlib import Path

from kbootstrap.agent.backup.config import COPY_SECONDS, Config
from kbootstrap.agent.backup.locations import Target
from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import unix_time
from kbootstrap.agent.programs import call
from kbootstrap.agent.storage.lines import cluster_directory, line_directory
from kbootstrap.agent.system import Failure

_COPY = ("copy", "--exclude", "/.st**", "--exclude", "_uploads/**")


def send_images(directory: str, target: Target) -> None:
    """Upload the images. Raises Failure."""
    with explained(f"{target.name}: images cannot be written"):
        target.rclone.write(*_COPY, directory, f"{target.path}/images/")


def fetch_images(config: Config, target: Target, work: Path) -> None:
    """Download the images, which the other hosts then replicate. Raises Failure.

    A fork also gets those that its ancestors had when it began.
    """
    directory, staging, top = config.images, work / "images", cluster_directory(target.path, config.fork)
    lines = [*(fork["id"] for fork in config.forks), ""]
    ages = [(), *((f"--min-age={max(1, int(time.time()) - unix_time(fork['began']))}s",) for fork in config.forks)]
    with explained("images cannot be read"):
        for line, age in zip(lines, ages):
            if target.rclone.lsf(source := f"{line_directory(top, line)}/images/"):
                target.rclone.call(*_COPY, "--ignore-existing", *age, source, staging)
        if not staging.exists():
            raise Failure(f"{target.name} has none")
    call(("chown", "-R", f"--reference={directory}", staging), COPY_SECONDS)
    staging.chmod(Path(directory).stat().st_mode)
    call(("cp", "-a", "--update", f"{staging}/.", f"{directory}/"), COPY_SECONDS)
