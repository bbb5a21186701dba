"""Handling of unexpected exceptions: an error message and a crash report that is safe to share."""

import os
import platform
import re
import sys
import threading
import traceback
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
lazy from importlib import metadata

from kbootstrap.cli.terminal.failures import show_failure
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.version import version_line
from kbootstrap.errors import KbootstrapError, Unexpected
from kbootstrap.masking.text import MASK
lazy from kbootstrap.engine.journal import state_dir

PLAIN = (AttributeError, ImportError, IndexError, NameError, OSError, TypeError)
"""Exceptions whose built-in messages contain only identifiers and paths. Other messages may contain any value."""
_OPTION = re.compile(r"--[a-z-]+|-[a-zA-Z]")
_HARMLESS = re.compile(rf"{_OPTION.pattern}|\d+(\.\d+){{0,2}}[%smhd]?")
"""Command-line words that a crash report does not mask: option names, numbers, versions and durations."""
_COMMAND = re.compile(r"[a-z]+(-[a-z]+)*")


def report_crash(error: BaseException, arguments: Sequence[str]) -> Unexpected:
    """Write a crash report for an exception and return the error to show."""
    where = traceback.extract_tb(error.__traceback__)[-1:]
    place = "".join(f" in {Path(frame.filename).name}, line {frame.lineno}" for frame in where)
    message = f"internal error: {_describe(error)}{place}"
    text = "\n".join(_report(error, arguments)) + "\n"
    try:
        file = _write(text)
    except (OSError, RuntimeError) as write_error:  # RuntimeError: the home directory is unknown
        return Unexpected(message, output=text, hint=f"cannot write a crash report ({write_error}): keep this output")
    return Unexpected(
        message,
        hint=f"attach {file} to your bug report; it contains no secrets. Run the same command again to resume",
    )


def install_hooks(arguments: Sequence[str]) -> None:
    """Install hooks that write a crash report for uncaught exceptions in threads and finalizers."""

    def show(error: BaseException | None) -> None:
        if error is not None and not isinstance(error, SystemExit | KeyboardInterrupt):
            show_failure(report_crash(error, arguments), Output(stderr=True))

    threading.excepthook = lambda hook_args: show(hook_args.exc_value)
    sys.unraisablehook = lambda hook_args: show(hook_args.exc_value)


def _write(text: str) -> Path:
    """Append the report to this process's crash file in the state directory and return its path."""
    directory = state_dir("")
    directory.mkdir(parents=True, exist_ok=True)
    file = directory / f"crash-{datetime.now(UTC):%Y%m%d}-{os.getpid()}.txt"
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "w") as out:
        out.write(text)
    return file


def versions() -> str:
    """Return the versions of kbootstrap, Python, this machine's OS and the dependencies."""
    own = f"{version_line()}, Python {platform.python_version()}, {platform.platform()}"
    return f"{own}\n{', '.join(_dependencies())}"


def _report(error: BaseException, arguments: Sequence[str]) -> Iterator[str]:
    yield versions()
    yield f"command: {' '.join(['kbootstrap', *masked(arguments)])}"
    for exception in _chain(error):
        yield f"\n{_describe(exception)}"
        yield from (_format_frame(frame) for frame in traceback.extract_tb(exception.__traceback__))


def masked(arguments: Sequence[str]) -> Iterator[str]:
    """Yield the command line with its values masked, since they may be names, addresses or secrets."""
    for number, word in enumerate(arguments):
        option, equals, _ = word.partition("=")
        if _HARMLESS.fullmatch(word) or (number < 2 and all(map(_COMMAND.fullmatch, arguments[: number + 1]))):
            yield word
        else:
            yield f"{option}={MASK}" if equals and _OPTION.fullmatch(option) else MASK


def _dependencies() -> Iterator[str]:
    """Yield the name and version of each installed dependency."""
    try:
        wanted = metadata.requires("kbootstrap") or []
    except metadata.PackageNotFoundError:
        wanted = []
    for requirement in sorted(wanted):
        name = re.split(r"[^\w.-]", requirement, maxsplit=1)[0]
        with suppress(metadata.PackageNotFoundError):
            yield f"{name} {metadata.version(name)}"


def _chain(error: BaseException) -> Iterator[BaseException]:
    """Yield the causes of an exception, oldest first, then the exception itself."""
    before = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    if before is not None:
        yield from _chain(before)
    yield error


def _describe(error: BaseException) -> str:
    """Return the exception's type, plus its message only for types whose messages cannot contain secrets."""
    raised = any((frame.line or "").startswith("raise") for frame in traceback.extract_tb(error.__traceback__)[-1:])
    plain = isinstance(error, PLAIN) and type(error).__module__ == "builtins" and not raised
    return f"{type(error).__name__}{f': {error}' if plain or isinstance(error, KbootstrapError) else ''}"


def _format_frame(frame: traceback.FrameSummary) -> str:
    """Format a traceback frame. Source is shown only for Python files, since a user's template may hold secrets."""
    line = f"\n    {frame.line}" if frame.filename.endswith(".py") else ""
    return f"  {frame.filename}:{frame.lineno}, {frame.name}{line}"
