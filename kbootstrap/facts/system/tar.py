"""Read the archives in which hosts report their files. `tarfile` took a tenth of a run's CPU time for that.

The format is GNU's, as in the section "Basic Tar Format" of its manual. SSH protects the data, so no checksum is read.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

FILE, HARD_LINK, SYMLINK, DIRECTORY = b"0", b"1", b"2", b"5"
_LONG_NAME, _LONG_TARGET = b"L", b"K"

_HEADER = struct.Struct("100s 8s 16x 12s 20x c 100s 8x 32s 32s 183x")


class TarEntry(NamedTuple):
    """An entry of an archive. `kind` is its type flag, and `target` is that of a link."""

    name: str
    kind: bytes
    mode: int
    owner: str
    group: str
    target: str
    content: bytes


def members(archives: bytes) -> Iterator[TarEntry]:
    """Yield the members of concatenated archives."""
    offset, long = 0, dict[bytes, bytes]()
    end = len(archives.rstrip(b"\0"))
    while offset < end and offset + _HEADER.size <= len(archives):
        start = offset + _HEADER.size
        if not archives[offset]:  # the padding at the end of an archive
            offset = start
            continue
        name, mode, size, kind, target, owner, group = _HEADER.unpack_from(archives, offset)
        content = archives[start : start + int(_text(size), 8)]
        offset = start + len(content) + -len(content) % _HEADER.size
        if kind in (_LONG_NAME, _LONG_TARGET):
            long[kind] = content
            continue
        name, target = long.pop(_LONG_NAME, name), long.pop(_LONG_TARGET, target)
        yield TarEntry(_text(name), kind, int(_text(mode), 8), _text(owner), _text(group), _text(target), content)


def _text(field: bytes) -> str:
    return field.partition(b"\0")[0].decode(errors="surrogateescape")
