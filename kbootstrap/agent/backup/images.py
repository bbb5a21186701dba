"""Copies of the image registry's files at a target.

Layers never change, so only new ones are sent. Nothing is deleted there: a registry that has lost its images would
otherwise lose their copies as well.
"""

from __future__ import annotations

from pathlib import Path

from kbootstrap.agent.backup.config import COPY_SECONDS
from kbootstrap.agent.backup.locations import Target
from kbootstrap.agent.batch import explained
from kbootstrap.agent.programs import call

_COPY = ("copy", "--exclude", "/.st**", "--exclude", "_uploads/**")


def send_images(directory: str, target: Target) -> None:
    """Upload the images. Raises Failure."""
    with explained(f"{target.name}: images cannot be written"):
        target.rclone.write(*_COPY, directory, f"{target.path}/images/")


def fetch_images(directory: str, target: Target, work: Path) -> None:
    """Download the images, which the other hosts then replicate. Raises Failure."""
    staging = work / "images"
    with explained("images cannot be read"):
        target.rclone.call(*_COPY, f"{target.path}/images/", staging)
    call(("chown", "-R", f"--reference={directory}", staging), COPY_SECONDS)
    staging.chmod(Path(directory).stat().st_mode)
    call(("cp", "-a", "--update", f"{staging}/.", f"{directory}/"), COPY_SECONDS)
