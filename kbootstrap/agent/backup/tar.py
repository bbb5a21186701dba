"""Tar archives without the `tar` binary. Newer ones need openat2(2), which a unit with `RestrictSUIDSGID` lacks."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from kbootstrap.agent.system import Failure

_CHUNK = 2**18


def tar_stream(directory: Path, names: Iterable[str]) -> Iterator[bytes]:
    """Yield an archive of regular files in pieces. It follows links. Raises Failure or OSError."""
    with tarfile.open(fileobj=io.BytesIO(), mode="w", dereference=True) as headers:
        for name in names:
            with (directory / name).open("rb") as file:
                entry = headers.gettarinfo(arcname=name, fileobj=file)  # the path may be replaced meanwhile
                yield entry.tobuf(tarfile.GNU_FORMAT)
                left = entry.size
                while left:
                    if not (piece := file.read(min(left, _CHUNK))):
                        raise Failure(f"{directory / name} shrank while it was read")
                    left -= len(piece)
                    yield piece
                yield bytes(-entry.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)
