"""Copy a file of any size from a host."""

from pathlib import Path, PurePosixPath

from kbootstrap.shell import sh
from kbootstrap.transport.capture import OUTPUT_LIMIT
from kbootstrap.transport.connection import Connection

CHUNK = OUTPUT_LIMIT // 2
"""Bytes fetched from a host per command."""
CHUNK_SECONDS = 600.0


def download(connection: Connection, path: PurePosixPath, target: Path) -> bool:
    """Copy a host's file to `target`, and return whether it exists. Raises CommandFailed."""
    size = connection.run(sh(t"stat --format=%s {path} 2>/dev/null || true")).text
    if not size.isdigit():
        return False
    with target.open("wb") as file:
        for number in range(-(-int(size) // CHUNK)):
            chunk = sh(t"dd if={path} bs={CHUNK} skip={number} count=1 iflag=fullblock status=none")
            file.write(connection.run(chunk, timeout=CHUNK_SECONDS).require(f"{path.name} cannot be read").stdout)
    return True
