"""The run log: each command on each host, with its start time, duration, exit code and output.

Scripts and standard input are never logged, because they contain keys. Neither is the standard output of a script or
of a file that is read, unless the caller declares it safe with `log_as`. Everything that is logged is masked.
"""

import logging
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler
from pathlib import Path

from kbootstrap.errors import KbootstrapError
from kbootstrap.masking.text import mask

OUTPUT_BYTES = 4096
"""Bytes logged from the end of each output stream."""
FILE_BYTES = 8 * 2**20
"""The size at which a run's log is rotated. One earlier part is kept, with the suffix `.1`."""
KEPT_FILES, KEPT_BYTES = 200, 64 * 2**20
"""Limits for the logs of a cluster's earlier runs. The oldest are deleted first."""

LOG = logging.getLogger("kbootstrap")
LOG.propagate = False  # other handlers do not mask
LOG.addHandler(logging.NullHandler())

_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
_DESCRIPTION: ContextVar[tuple[str, bool] | None] = ContextVar("description", default=None)


class _Formatter(logging.Formatter):
    """A formatter that masks secrets, removes control characters and indents continuation lines."""

    def format(self, record: logging.LogRecord) -> str:
        at = datetime.fromtimestamp(getattr(record, "started", record.created), UTC)
        text = mask(_CONTROLS.sub("", record.getMessage())).replace("\n", "\n    ")
        return f"{at.isoformat(timespec='milliseconds')} {text}"


class _StandardError(logging.Handler):
    """A handler that looks up `sys.stderr` for each record, because the progress display replaces it."""

    def emit(self, record: logging.LogRecord) -> None:
        with suppress(OSError, ValueError):
            sys.stderr.write(f"{self.format(record)}\n")


class _PrivateFile(RotatingFileHandler):
    """A log file that only its owner can read. Write errors are ignored: a full disk must not stop a run."""

    def _open(self) -> TextIOWrapper:
        descriptor = os.open(self.baseFilename, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        return os.fdopen(descriptor, "a", encoding="utf-8", errors="replace")

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - logging's name
        """Drop a log record that could not be written, without reporting the error."""


@dataclass(slots=True)
class LoggedRun:
    """One kbootstrap invocation: the header of its log, and the log file's path once it has contacted hosts."""

    header: str
    path: Path | None = None


_runs: list[LoggedRun] = []


@contextmanager
def logged_run(header: str) -> Iterator[LoggedRun]:
    """Enable logging for one run. `header` is the first line of its log file."""
    before = list(LOG.handlers)
    LOG.setLevel(logging.INFO)
    _runs.append(LoggedRun(header))
    try:
        yield _runs[-1]
    finally:
        _runs.pop()
        LOG.setLevel(logging.NOTSET)
        for handler in set(LOG.handlers).difference(before):
            LOG.removeHandler(handler)
            with suppress(OSError):
                handler.close()


def log_path() -> Path | None:
    """Return the current run's log file, if it has one."""
    return next((run.path for run in _runs[-1:]), None)


def enable_debug() -> None:
    """Also write the log to standard error, and log each command when it starts."""
    if LOG.level != logging.DEBUG:
        LOG.setLevel(logging.DEBUG)
        _add_handler(_StandardError())


def open_log_file(directory: Path) -> None:
    """Start the current run's log file in `directory`, unless it has one, and delete old logs. Never raises."""
    if not _runs or _runs[-1].path is not None:
        return
    path = directory / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{os.getpid()}.log"
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for old in set(directory.glob("*.log*")).difference(newest_files(directory, KEPT_BYTES)):
            old.unlink(missing_ok=True)
        _add_handler(_PrivateFile(path, maxBytes=FILE_BYTES, backupCount=1))
    except OSError as error:
        LOG.debug("cannot write a log file: %s", error)
        return
    _runs[-1].path = path
    LOG.info("%s", _runs[-1].header)


def newest_files(directory: Path, size: int) -> Iterator[Path]:
    """Yield the newest log files that together fit into `size` bytes, at most KEPT_FILES."""
    for path in sorted(directory.glob("*.log*"), reverse=True)[:KEPT_FILES]:
        with suppress(FileNotFoundError):  # deleted by a concurrent run
            size -= path.stat().st_size
            if size >= 0:
                yield path


def _add_handler(handler: logging.Handler) -> None:
    handler.setFormatter(_Formatter())
    LOG.addHandler(handler)


@contextmanager
def log_as(title: str, *, stdout: bool = False) -> Iterator[None]:
    """Log this thread's commands under `title`. `stdout` also logs their standard output, which must hold no secret."""
    token = _DESCRIPTION.set((title, stdout))
    try:
        yield
    finally:
        _DESCRIPTION.reset(token)


@dataclass(slots=True)
class CommandRecord:
    """The status and output of a remote command, which the caller fills in for `logged_command` to log."""

    status: str = "interrupted"
    stdout: bytes = b""
    stderr: bytes = b""


@contextmanager
def logged_command(host: str, title: str, *, stdout: bool = False) -> Iterator[CommandRecord]:
    """Log a command when the block ends: the status and output set on the yielded record, or the error raised."""
    title, stdout = _DESCRIPTION.get() or (title, stdout)
    started, began, entry = time.time(), time.monotonic(), CommandRecord()
    LOG.debug("%s: started: %s", host, title.partition("\n")[0])
    try:
        yield entry
    except KbootstrapError as error:
        entry.status = f"failed ({error.message})"
        raise
    finally:
        if LOG.isEnabledFor(logging.INFO):
            output = excerpt("stdout", entry.stdout, shown=stdout) + excerpt("stderr", entry.stderr)
            line = f"{host}: {entry.status} after {time.monotonic() - began:.3f} s: {title}"
            LOG.info("%s%s", line, output, extra={"started": started})


def excerpt(name: str, output: bytes, *, shown: bool = True) -> str:
    """Format the last lines of an output stream. Binary output is omitted, since it cannot be masked."""
    if not output:
        return ""
    # Whole lines only: a secret that is cut in two, or off its name, would not be recognized.
    end = output if len(output) <= OUTPUT_BYTES else output[-OUTPUT_BYTES:].partition(b"\n")[2]
    if not shown or not end or b"\0" in end:
        return f"\n{name}: {len(output)} bytes, not logged"
    omitted = f" ({len(output) - len(end)} earlier bytes omitted)" if len(end) < len(output) else ""
    return f"\n{name}{omitted}:\n{end.decode(errors='replace').rstrip()}"
