"""Small files, /proc and the journal."""

from __future__ import annotations

import os
from contextlib import suppress


class Failure(Exception):
    """An expected error, which is reported without a traceback."""


def log(line: str) -> None:
    """Write a line to standard output, which is the journal in a unit."""
    print(line, flush=True)  # noqa: T201


def read(path: str) -> str:
    """Return a file's text; it is empty if the file, or the process that it describes, does not exist."""
    content = b""
    with suppress(FileNotFoundError, ProcessLookupError):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            while chunk := os.read(descriptor, 8192):
                content += chunk
        finally:
            os.close(descriptor)
    return content.decode(errors="replace")


def write(path: str, text: str) -> None:
    """Replace a file atomically."""
    with open(f"{path}.new", "wb") as file:
        file.write(text.encode())
    os.replace(f"{path}.new", path)


def remove(path: str) -> None:
    """Remove a file if it exists."""
    with suppress(FileNotFoundError):
        os.unlink(path)


def children(pid: int) -> list[int]:
    """Return the child processes of a process's main thread."""
    return [int(child) for child in read(f"/proc/{pid}/task/{pid}/children").split()]
