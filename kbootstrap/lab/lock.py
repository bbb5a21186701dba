"""An exclusive file lock that is released when its last holder exits, even by a crash."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.errors import LabError
from kbootstrap.waiting import retry

_POLL_SECONDS = 0.05


@contextmanager
def locked(path: Path, *, timeout: float) -> Iterator[int]:
    """Hold the lock file `path` and yield its descriptor. A child that inherits the descriptor also holds the lock.

    The file is kept, so that others wait for a child that still holds it; only a holder may remove it.
    Raises `LabError` after waiting for `timeout` seconds.
    """
    try:
        fd = retry(lambda: _acquire(path), timeout, _POLL_SECONDS, BlockingIOError)
    except BlockingIOError:
        raise LabError(
            f"another process holds the lock file {path}", hint="wait for the other lab command to finish"
        ) from None
    try:
        yield fd
    finally:
        os.close(fd)


def _acquire(path: Path) -> int:
    while True:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise
        with suppress(FileNotFoundError):
            if os.path.samestat(path.stat(), os.fstat(fd)):
                return fd
        os.close(fd)  # the previous holder removed the file before unlocking, so this lock is stale
