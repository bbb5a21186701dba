"""Runs a local tool such as a compiler, with line-by-line output, a timeout and a readable error."""

import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from kbootstrap.errors import ArtifactError

_KEPT_LINES = 40
"""Lines of output to include in an error: compilers print the cause last."""


def run_tool(
    argv: Sequence[str | Path],
    directory: Path,
    environment: Mapping[str, str],
    deadline: float,
    *,
    subject: str,
    action: str = "the build",
    on_line: Callable[[str], None] = lambda _line: None,
    hint: str | None = None,
    errors_on_stdout: bool = False,
) -> str:
    """Run a tool to completion and return its standard output; `on_line` gets each line of standard error.

    Error messages name `subject`, what the tool works on, and the `action` that failed. They show the end of
    standard error, preceded by standard output if the tool reports `errors_on_stdout`.

    Raises ArtifactError if it fails or takes longer than `deadline` seconds. If `on_line` raises, the tool is killed.
    """
    command = " ".join(str(part) for part in argv)
    try:
        process = subprocess.Popen(
            argv, cwd=directory, env=environment, text=True, errors="replace",
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
    except OSError as error:
        raise ArtifactError(f"{subject}: cannot run {argv[0]}: {error.strerror}", command=command, hint=hint) from error
    began, timer = time.monotonic(), threading.Timer(deadline, process.kill)
    timer.start()
    with process:
        try:
            output, tail = _read_output(process, on_line)
        finally:
            timed_out = time.monotonic() - began >= deadline
            timer.cancel()
            process.kill()
    if process.returncode == 0:
        return output
    if errors_on_stdout:
        tail = "".join(f"{output}{tail}".splitlines(keepends=True)[-_KEPT_LINES:])
    if timed_out:
        message = f"{subject}: {action} took longer than {deadline:.0f} s and was stopped"
        raise ArtifactError(message, command=command, output=tail)
    if "no space left on device" in tail.lower():
        hint = "the disk is full: free up space in the cache and Go's directories (`go env GOCACHE GOMODCACHE TMPDIR`)"
    raise ArtifactError(f"{subject}: {action} failed", command=command, output=tail, hint=hint)


def _read_output(process: subprocess.Popen[str], on_line: Callable[[str], None]) -> tuple[str, str]:
    """Read standard output and the last lines of standard error."""
    assert process.stdout is not None and process.stderr is not None  # noqa: S101 - both are pipes
    chunks: list[str] = []
    reader = threading.Thread(target=chunks.extend, args=(process.stdout,), daemon=True)
    reader.start()
    tail: deque[str] = deque(maxlen=_KEPT_LINES)
    for line in process.stderr:
        tail.append(line)
        on_line(line.rstrip())
    reader.join()
    process.wait()
    return "".join(chunks), "".join(tail)
