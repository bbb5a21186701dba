"""A copy of a volume on the same file system, which can catch up with the volume's changes."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import NamedTuple

from kbootstrap.agent.volumes.changes import Baseline, unless_vanished, walk

_FICLONE = 0x40049409
_BLOCK = 2**17


class _Entry(NamedTuple):
    """What a file of the copy was made from. Without a `version`, it must be compared again."""

    kind: int
    inode: int
    version: tuple[int, int] | None


class Copy:
    """Both paths must be in one mount that follows no symbolic links."""

    def __init__(self, source: Path, destination: Path) -> None:
        self.source, self.destination = source, destination
        self._entries: dict[str, _Entry] = {}
        with TemporaryFile(dir=destination.parent) as one, TemporaryFile(dir=destination.parent) as other:
            self.shares_blocks = _clone(one.fileno(), other.fileno())
            """Whether the file system has reflinks, with which the copy needs neither space nor time for data."""

    def refresh(self, since: Baseline, check: Callable[[], None]) -> list[float]:
        """Copy what may have changed, and return the time of each such change. Raises OSError.

        `check` is called often. If it raises an error, the next refresh continues the work.
        """
        times, gone = [], set(self._entries)
        links: dict[int, str] = {}
        directories: dict[str, os.stat_result] = {}
        for name, status in walk(self.source):
            check()
            if status is None:
                times.append(time.time())
                continue
            gone.discard(name)
            entry = _Entry(stat.S_IFMT(status.st_mode), status.st_ino, (status.st_ctime_ns, status.st_size))
            if self._entries.get(name) == entry and status.st_ino not in since.mapped:
                continue
            times.append(time.time())  # unless it is still there afterward
            with unless_vanished():
                self._update(name, status, links.setdefault(entry.inode, name) if status.st_nlink > 1 else name, check)
                if entry.kind == stat.S_IFDIR:
                    directories[name], times[-1] = status, status.st_ctime
                else:
                    times[-1] = self._finish(name, status, since)
        self._remove(gone, check)
        for name, status in directories.items():  # last, since new entries change their times
            check()
            with unless_vanished():
                self._finish(name, status, since)
        return times

    def _update(self, name: str, status: os.stat_result, first_link: str, check: Callable[[], None]) -> None:
        """Create a file, and copy its content. `first_link` is the name under which this refresh has met its inode."""
        kind, old, path = stat.S_IFMT(status.st_mode), self._entries.get(name), f"{self.destination}{name}"
        is_link = first_link != name and kind != stat.S_IFDIR and self._is_copy_of(first_link, status)
        is_reusable = kind == stat.S_IFREG and not is_link and self._is_copy_of(name, status)
        if old and old.kind == stat.S_IFDIR != kind:
            self._remove([name, *(other for other in self._entries if other.startswith(f"{name}/"))], check)
        elif old and old.kind != stat.S_IFDIR and not is_reusable:
            self._remove([name], check)
        if name not in self._entries:
            if is_link:
                os.link(f"{self.destination}{first_link}", path, follow_symlinks=False)
            elif kind == stat.S_IFDIR:
                os.mkdir(path)
            elif kind == stat.S_IFLNK:
                os.symlink(_read_link(f"{self.source}{name}"), path)
            else:
                os.mknod(path, kind | 0o600, status.st_rdev)
        self._entries[name] = _Entry(kind, status.st_ino, None)
        if kind == stat.S_IFREG and not is_link:
            self._copy_content(f"{self.source}{name}", path, check)

    def _is_copy_of(self, name: str, status: os.stat_result) -> bool:
        return self._entries.get(name, ())[:2] == (stat.S_IFMT(status.st_mode), status.st_ino)

    def _copy_content(self, source: str, destination: str, check: Callable[[], None]) -> None:
        """Write only the blocks that differ, which is faster and keeps holes."""
        reader = os.open(source, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME)
        try:
            if not stat.S_ISREG((status := os.fstat(reader)).st_mode):
                raise FileNotFoundError(errno.ENOENT, "it was replaced", source)
            with open(destination, "r+b", buffering=0) as file:
                writer, size, offset = file.fileno(), status.st_size, 0
                os.ftruncate(writer, size)
                if self.shares_blocks and _clone(reader, writer):
                    return
                while (offset := min(_next_data(reader, offset, size), _next_data(writer, offset, size))) < size:
                    check()
                    block = os.pread(reader, min(_BLOCK, size - offset), offset)
                    if not block:
                        break  # it has been truncated
                    is_same = block == os.pread(writer, len(block), offset)
                    offset += len(block) if is_same else os.pwrite(writer, block, offset)
        finally:
            os.close(reader)

    def _finish(self, name: str, status: os.stat_result, since: Baseline) -> float:
        """Copy a file's attributes, and record it as current. Return its ctime after all was read."""
        source, path = f"{self.source}{name}", f"{self.destination}{name}"
        os.chown(path, status.st_uid, status.st_gid, follow_symlinks=False)
        wanted, present = _attributes(source), _attributes(path)
        for key in present.keys() - wanted.keys():  # such as an inherited ACL
            with suppress(PermissionError):  # SELinux labels every file
                os.removexattr(path, key, follow_symlinks=False)
        for key, value in wanted.items() - present.items():
            os.setxattr(path, key, value, follow_symlinks=False)
        if not stat.S_ISLNK(status.st_mode):
            os.chmod(path, stat.S_IMODE(status.st_mode))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)
        changed = os.lstat(source).st_ctime
        if not since.is_unsettled(status):
            self._entries[name] = self._entries[name]._replace(version=(status.st_ctime_ns, status.st_size))
        return changed

    def _remove(self, names: Iterable[str], check: Callable[[], None]) -> None:
        for name in sorted(self._entries.keys() & names, reverse=True):
            check()
            (os.rmdir if self._entries[name].kind == stat.S_IFDIR else os.unlink)(f"{self.destination}{name}")
            del self._entries[name]


def _clone(source: int, destination: int) -> bool:
    with suppress(OSError):
        fcntl.ioctl(destination, _FICLONE, source)
        return True
    return False


def _next_data(descriptor: int, offset: int, size: int) -> int:
    """Return where the hole at an offset ends."""
    try:
        return os.lseek(descriptor, offset, os.SEEK_DATA)
    except OSError as error:
        return size if error.errno == errno.ENXIO else offset


def _read_link(path: str) -> str:
    try:
        return os.readlink(path)
    except OSError as error:
        if error.errno == errno.EINVAL:
            raise FileNotFoundError(errno.ENOENT, "it was replaced", path) from error
        raise


def _attributes(path: str) -> dict[str, bytes]:
    """Return the extended attributes, which include ACLs."""
    try:
        return {key: os.getxattr(path, key, follow_symlinks=False) for key in os.listxattr(path, follow_symlinks=False)}
    except OSError as error:
        if error.errno == errno.ENOTSUP:
            return {}
        raise
