"""Messages from the output of restic and of hooks, which may come from a tenant."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from kbootstrap.agent.files import parse_object
from kbootstrap.agent.programs import ProgramError

_NOISE = re.compile(r'\s*$|E\d{4} |time="[^"]*" level=warning')
"""crictl's warnings, and the log line that repeats its error."""


def printable(text: str) -> str:
    """Remove all but printable ASCII."""
    return re.sub("[^ -~]", "", text)


def message_of(line: str) -> str:
    """Return the text of a line that may be one of restic's JSON messages."""
    record = parse_object(line) if line.startswith('{"message_type"') else {}
    error = record.get("error")
    return str((error if isinstance(error, dict) else record).get("message", line))


@contextmanager
def summarized() -> Iterator[None]:
    """Give a ProgramError its last message and the cause. Of a target's error, only rclone knows that."""
    try:
        yield
    except ProgramError as error:
        lines = [message_of(line) for line in error.errors[-4000:].split("\n") if not _NOISE.match(line)]
        causes = [line for line in lines[:-1] if re.match("rclone: .*ERROR ", line)] or lines[:-1]
        message = printable(" ".join((*causes[-1:], *lines[-1:]))) or f"exit code {error.code}"
        raise ProgramError(error.code, error.errors, message) from error
