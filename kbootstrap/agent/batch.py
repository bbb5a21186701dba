"""The frame of the jobs that timers and people start: signals, locks, messages and exit codes."""

from __future__ import annotations

import fcntl
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.agent.system import Failure

USAGE_EXIT_CODE = 64
BUSY_EXIT_CODE = 75
"""Another run of the same job holds its lock (EX_TEMPFAIL)."""
ERRORS = (Failure, OSError)
"""What is reported without a traceback."""
_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


class Exit(BaseException):
    """Ends the job with a message and an exit code. No handler of single failures catches it."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


def warn(line: str) -> None:
    """Write a line to standard error, which may have ended with an SSH session."""
    with suppress(OSError):
        os.write(2, f"{line}\n".encode(errors="replace"))


@contextmanager
def batch_job(prefix: str = "", search_path: str = "") -> Iterator[None]:
    """Run a job with private files. A signal unwinds it, and a failure exits with a message after `prefix`."""

    def stop(*_: object) -> None:
        for number in _SIGNALS:  # a second signal must not interrupt the cleanup
            signal.signal(number, lambda *_: None)
        raise Exit("it was stopped", 143)

    os.umask(0o077)
    path = ":".join(filter(None, (search_path, os.environ.get("PATH", os.defpath))))
    os.environ.update(LC_ALL="C", TZ="UTC", PATH=path)
    for number in _SIGNALS:
        signal.signal(number, stop)
    try:
        yield
    except (Failure, OSError, Exit) as error:
        warn(f"{prefix}{error}")
        sys.exit(error.code if isinstance(error, Exit) else 1)


@contextmanager
def explained(what: str) -> Iterator[None]:
    """Raise any failure of the block as a Failure that begins with `what`."""
    try:
        yield
    except ERRORS as error:
        raise Failure(f"{what}: {error}") from error


@contextmanager
def collected(problems: list[str]) -> Iterator[None]:
    """Add a failure of the block to `problems`, and continue after it."""
    try:
        yield
    except ERRORS as error:
        problems.append(str(error))


def own_command(*arguments: str) -> list[str]:
    """Return the command line that starts this job again, with other arguments."""
    return [sys.executable, "-I", "-S", *sys.argv[:3], *arguments]


def lock(path: Path, seconds: float = 0) -> int | None:
    """Lock a file or directory until the returned descriptor is closed. Return None on timeout."""
    descriptor = os.open(path, os.O_RDONLY if path.is_dir() else os.O_WRONLY | os.O_CREAT, 0o600)
    deadline = time.monotonic() + seconds
    while True:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return descriptor
        if time.monotonic() >= deadline:
            os.close(descriptor)
            return None
        time.sleep(0.2)
