"""Separation of a command's output from anything else that the login prints.

Profiles, banners and a ForceCommand can print to either stream. The wrapper on the host (see shell.py) therefore prints
a marker before the command's first byte and another after its last. The end marker carries the exit code, because the
SSH channel's exit code may be the login's.
"""

import secrets
from dataclasses import dataclass, field

BANNER_LIMIT = 16 * 1024
"""Maximum bytes kept of the login's output before the command starts. The last bytes are kept: they show the error."""


@dataclass(frozen=True, slots=True)
class Marker:
    """Unique markers that delimit the output of one command."""

    begin: str = field(default_factory=lambda: f"kbootstrap-{secrets.token_hex(8)}")
    """The marker printed on its own line before the output."""

    @property
    def end(self) -> str:
        """The marker printed after the output, followed by the exit code."""
        return f"{self.begin}-end"


class OutputFilter:
    """An incremental filter that separates a command's output on one stream from login output such as banners."""

    def __init__(self, mark: Marker) -> None:
        self._begin = f"\n{mark.begin}\n".encode()
        self._end = f"{mark.end} ".encode()
        self._buffer = b""
        """Buffered bytes that may be login output or the start of a marker."""
        self.begun = False
        self.ended = False

    def feed(self, chunk: bytes) -> bytes:
        """Consume `chunk` and return the bytes that are now known to be command output."""
        arrived, self._buffer = self._buffer + chunk, b""
        if self.ended:
            self._buffer = arrived[:BANNER_LIMIT]
            return b""
        if not self.begun:
            _, mark, output = arrived.partition(self._begin)
            if not mark:
                self._buffer = arrived[-BANNER_LIMIT:]
                return b""
            self.begun, arrived = True, output
        output, mark, rest = arrived.partition(self._end)
        self.ended = bool(mark)
        kept = 0 if mark else _overlap(output, self._end)
        self._buffer = rest if mark else output[len(output) - kept :]
        return output[: len(output) - kept]

    def finish(self) -> bytes:
        """Return the bytes still buffered at EOF; if the command never started, they are the last login output."""
        return b"" if self.ended else self._buffer

    def count(self, word: str) -> int:
        """Count `word` in the SSH login's output, such as banners. Return 0 once the remote command has started."""
        return 0 if self.begun else self._buffer.count(word.encode())

    @property
    def exit_code(self) -> int | None:
        """The command's exit code; None if it did not finish."""
        code, newline, _ = self._buffer.partition(b"\n")
        return int(code) if self.ended and newline and code.isdigit() else None


def _overlap(output: bytes, mark: bytes) -> int:
    """Return how many trailing bytes may be the start of a marker."""
    start = output.find(mark[0], 1 - len(mark))
    while start >= 0 and not mark.startswith(output[start:]):
        start = output.find(mark[0], start + 1)
    return 0 if start < 0 else len(output) - start
