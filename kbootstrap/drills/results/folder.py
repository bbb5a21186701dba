"""The location of drill results. A separate module, so that commands can use it without importing the readers."""

from pathlib import Path

from kbootstrap.engine.journal import state_folder


def drills_folder(cluster: str) -> Path:
    """Return the local directory that stores a cluster's drill results."""
    return state_folder(cluster) / "drills"
