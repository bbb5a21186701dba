"""Capture of command output. Beyond a size limit, only the beginning and the end are kept."""

from collections import deque
from collections.abc import Callable

OUTPUT_LIMIT = 64 * 1024 * 1024
"""Maximum bytes of output kept per command. Host facts are well below 1 MiB; a file read with `get` may be large."""


class Capture:
    """A buffer that collects output up to a size limit."""

    def __init__(self, limit: int = OUTPUT_LIMIT) -> None:
        self._half = limit // 2
        self._head: list[bytes] = []
        self._head_size = 0
        self._tail: deque[bytes] = deque()
        self._tail_size = 0
        self._dropped = 0

    @property
    def truncated(self) -> bool:
        return self._dropped > 0

    def add(self, chunk: bytes) -> None:
        capacity = self._half - self._head_size
        if capacity > 0:
            self._head.append(chunk[:capacity])
            self._head_size += len(self._head[-1])
            chunk = chunk[capacity:]
        if not chunk:
            return
        self._tail.append(chunk)
        self._tail_size += len(chunk)
        while self._tail_size > self._half:
            self._shorten(self._tail_size - self._half)

    def content(self) -> bytes:
        """Return the captured bytes. If truncated, a line in the middle gives the number of bytes omitted."""
        tail = b"".join(self._tail)
        if not self.truncated:
            return b"".join(self._head) + tail
        return b"".join((*self._head, f"\n[... {self._dropped} bytes omitted ...]\n".encode(), tail))

    def _shorten(self, excess: int) -> None:
        first = self._tail.popleft()
        if len(first) > excess:
            self._tail.appendleft(first[excess:])
        dropped = min(len(first), excess)
        self._tail_size -= dropped
        self._dropped += dropped


class Lines:
    """A splitter that passes each line of a byte stream to a callback, without the line ending."""

    def __init__(self, sink: Callable[[str], None]) -> None:
        self._sink = sink
        self._rest = b""

    def add(self, chunk: bytes) -> None:
        *complete, self._rest = (self._rest + chunk).split(b"\n")
        for line in complete:
            self._sink(line.decode(errors="replace").removesuffix("\r"))

    def finish(self) -> None:
        """Flush a last line that has no line ending."""
        if self._rest:
            self._sink(self._rest.decode(errors="replace"))
        self._rest = b""
