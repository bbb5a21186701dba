"""The space and inodes that copies of volumes leave free, so that the kubelet evicts no pod because of them."""

from __future__ import annotations

import os
from collections.abc import Iterable
from math import ceil
from pathlib import Path

from kbootstrap.agent.system import Failure

_MARGIN = 0.05
"""The part of a disk that stays free above the eviction threshold, for what pods write meanwhile."""


def reserve(free: int, total: int, eviction_percent: int) -> float:
    """Return what must stay free. On a disk with little to spare, a small copy may still take half of that."""
    threshold = total * eviction_percent / 100
    return threshold + min(total * _MARGIN, max(0, free - threshold) / 2)


class Space:
    """The reserves of the disks with these directories, as of now."""

    def __init__(self, directories: Iterable[Path], eviction_percent: int) -> None:
        self._reserves = {}
        for directory in directories:
            disk = os.statvfs(directory)
            self._reserves[directory] = (
                reserve(disk.f_bavail, disk.f_blocks, eviction_percent),
                reserve(disk.f_favail, disk.f_files, eviction_percent),
            )

    def require(self, size: int = 0) -> None:
        """Raise Failure if a disk is below its reserves, or would be with `size` more bytes."""
        for directory, (blocks, inodes) in self._reserves.items():
            disk = os.statvfs(directory)
            if (missing := (blocks - disk.f_bavail) * disk.f_frsize + size) > 0:
                raise Failure(f"a copy of it needs at least {ceil(missing / 2**20)} MiB more free space on its disk")
            if disk.f_favail < inodes:
                raise Failure("a copy of it needs more free inodes on its disk")
