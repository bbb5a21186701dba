"""Views of volumes in which symbolic links do not work.

A pod could otherwise replace a directory with a link while restic walks it, and so lead root to the host's files.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.agent.batch import explained, own_command
from kbootstrap.agent.programs import ProgramError, call
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import Config

_UNSHARED = "VOLUME_BACKUP_UNSHARED"
_ST_NOSYMFOLLOW = 0x2000
_SECONDS = 120


def enter_mount_namespace() -> None:
    """Start this process again with mounts that only it and its children see, unless that has happened."""
    if not os.environ.pop(_UNSHARED, ""):
        command = ["unshare", "--mount", "--propagation=slave", *own_command(*sys.argv[3:])]
        os.execvpe(command[0], command, {**os.environ, _UNSHARED: "1"})  # noqa: S606


def is_mount_point(path: Path) -> bool:
    """Unlike `os.path.ismount`, this also finds a bind mount within one file system."""
    with suppress(ProgramError):
        return bool(call(("mountpoint", path), _SECONDS))
    return False


@contextmanager
def without_symlinks(config: Config, directory: Path, mode: str, name: str = "mount") -> Iterator[Path]:
    """Mount a directory with options such as `ro` or `rw`, and yield its new path. Raises Failure."""
    view = config.path(name)
    with explained(f"{directory} cannot be mounted"):
        view.mkdir(parents=True, exist_ok=True)
        call(("mount", "--no-mtab", "--bind", "--options", f"{mode},nosymfollow", directory, view), _SECONDS)
    try:
        if not os.statvfs(view).f_flag & _ST_NOSYMFOLLOW:
            raise Failure("the mount option nosymfollow is not supported: it needs Linux 5.10")
        yield view
    finally:
        call(("umount", "--no-mtab", "--lazy", view), _SECONDS)
