"""Durable files, digests, JSON records and their timestamps."""

from __future__ import annotations

import hashlib
import json
import os
import re
import time
from collections.abc import Iterable, Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

Json = dict[str, Any]


def chunks(path: Path) -> Iterator[bytes]:
    """Yield a file's content in pieces."""
    with path.open("rb") as file:
        yield from iter(lambda: file.read(2**18), b"")


def lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the complete lines of a stream, without their line breaks."""
    begun: list[bytes] = []
    for piece in pieces:
        *ends, rest = piece.split(b"\n")
        for end in ends:
            yield b"".join((*begun, end))
            begun = []
        begun.append(rest)


def digest(pieces: Iterable[bytes]) -> str:
    """Return the SHA-256 of a stream."""
    state = hashlib.sha256()
    for piece in pieces:
        state.update(piece)
    return state.hexdigest()


def content(path: str | Path) -> bytes:
    """Return a file's bytes; empty if it does not exist."""
    try:
        return Path(path).read_bytes()
    except FileNotFoundError:
        return b""


def sync(path: Path) -> None:
    """Flush a file or a directory to the disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def publish(file: Path, destination: Path) -> None:
    """Give a complete file its final name, durably."""
    sync(file)
    file.replace(destination)
    sync(destination.parent)


def store(path: Path, data: bytes) -> None:
    """Replace a file atomically and durably."""
    new = Path(f"{path}.new")
    try:
        new.write_bytes(data)
        publish(new, path)
    finally:
        new.unlink(missing_ok=True)


def parse_object(text: str | bytes) -> Json:
    """Parse a JSON object; anything else gives an empty one."""
    try:
        value = json.loads(text)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}


def json_line(value: object) -> bytes:
    """Serialize a record as one line, which its readers rely on."""
    return json.dumps(value, separators=(",", ":")).encode() + b"\n"


def timestamp(seconds: float | None = None) -> str:
    """Format a Unix time, by default now, as RFC 3339 in UTC."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() if seconds is None else seconds))


def unix_time(text: str) -> int:
    """Parse a UTC time in ISO 8601's basic or extended format, to the second. Raises ValueError."""
    match = re.match(r"(\d{4})-?(\d\d)-?(\d\d)T(\d\d):?(\d\d):?(\d\d)", text)
    year, month, day, hour, minute, second = map(int, match.groups() if match else ())
    return int(datetime(year, month, day, hour, minute, second, tzinfo=timezone.utc).timestamp())
