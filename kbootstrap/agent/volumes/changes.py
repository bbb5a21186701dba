"""Finds what has changed in a volume.

Every change moves a ctime, which no pod can set. There are two exceptions: a second change within the clock's
resolution, and a write to a page of a shared mapping that is already dirty.
"""

from __future__ import annotations

import errno
import os
import re
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

SETTLE_SECONDS = 1.1
"""Longer than the resolution of any file system's ctime."""
_SHARED_WRITABLE = re.compile(rb"^\S+ .w.s \S+ (\w+):(\w+) (\d+)", re.MULTILINE)


class Baseline(NamedTuple):
    """A time, and the inodes that processes had mapped shared and writable just after it."""

    at: float
    mapped: frozenset[int]

    def is_unsettled(self, status: os.stat_result) -> bool:
        """Whether a file can change without getting another ctime. One from before the clock was set back cannot."""
        return status.st_ino in self.mapped or self.at - SETTLE_SECONDS < status.st_ctime < time.time() + SETTLE_SECONDS


class Survey(NamedTuple):
    """A summary of a volume. The sizes are those on the disk."""

    digest: int
    changed: float
    """The time of the last change."""
    files: int
    size: int
    unsettled_files: int
    unsettled_size: int


def baseline(directory: Path) -> Baseline:
    """Return the present baseline of a directory's file system."""
    now, device, mapped = time.time(), os.stat(directory).st_dev, set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended
            for major, minor, inode in _SHARED_WRITABLE.findall((process / "maps").read_bytes()):
                # A file system without a device of its own, such as btrfs, has another number there.
                if not os.major(device) or os.makedev(int(major, 16), int(minor, 16)) == device:
                    mapped.add(int(inode))
    return Baseline(now, frozenset(mapped))


def survey(directory: Path) -> Survey:
    """Read the status of all files, in constant memory. Raises OSError."""
    since, changed = baseline(directory), 0.0
    digest = files = size = unsettled_files = unsettled_size = 0
    for name, status in walk(directory):
        if status is None:
            unsettled_files += 1
            continue
        digest += hash((name, status.st_ino, status.st_ctime_ns, status.st_size))
        changed, files, size = max(changed, status.st_ctime), files + 1, size + 512 * status.st_blocks
        if since.is_unsettled(status):
            unsettled_files, unsettled_size = unsettled_files + 1, unsettled_size + 512 * status.st_blocks
    return Survey(digest, changed, files, size, unsettled_files, unsettled_size)


def walk(top: Path) -> Iterator[tuple[str, os.stat_result | None]]:
    """Yield the suffix of each path, a directory before its entries, and its status: None if it has just vanished."""
    directories = [""]
    while directories:
        directory, descriptor = directories.pop(), None
        with unless_vanished():
            descriptor = os.open(f"{top}{directory}", os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_NOATIME)
        if descriptor is None:
            yield directory, None
            continue
        try:
            names = os.listdir(descriptor)
            yield directory, os.fstat(descriptor)  # after the listing, so that its ctime covers that
            for name in names:
                try:
                    status = os.stat(name, dir_fd=descriptor, follow_symlinks=False)
                except FileNotFoundError:
                    yield f"{directory}/{name}", None
                    continue
                if stat.S_ISDIR(status.st_mode):
                    directories.append(f"{directory}/{name}")
                elif not stat.S_ISSOCK(status.st_mode):  # restic ignores sockets
                    yield f"{directory}/{name}", status
        finally:
            os.close(descriptor)


@contextmanager
def unless_vanished() -> Iterator[None]:
    """Leave the block if the application has deleted a file, or replaced it with one of another type."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
