"""Running other programs, always with a deadline."""

from __future__ import annotations

import os
import select
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from time import monotonic

from kbootstrap.agent.system import Failure

TIMEOUT_SECONDS = 10
TIMED_OUT = 124
"""The exit code that stands for a timeout, as in timeout(1)."""
_CHUNK = 65536
_MAX_ERROR_BYTES = 16 * 2**20


class ProgramError(Failure):
    """A program has failed. `errors` is the end of its stderr; by default, the message is the last one in there."""

    def __init__(self, code: int, errors: str, message: str = "") -> None:
        messages = [line for line in errors.splitlines() if line[:1].strip()] or [f"exit code {code}"]
        super().__init__("it timed out" if code == TIMED_OUT else (message or messages[-1])[:400])
        self.code, self.errors = code, errors


def stream(
    command: Sequence[object],
    timeout: float,
    stdin: Iterable[bytes] = (),
    env: Mapping[str, str] | None = None,
    cwd: str | None = None,
    watch: Callable[[], None] = lambda: None,
) -> Iterator[bytes]:
    """Yield a program's output as it arrives. `env` adds to the environment. Raises ProgramError at the end.

    `watch` is called at least every second, and ends the program by raising an error.
    """
    pipe, errors, deadline = subprocess.PIPE, bytearray(), monotonic() + timeout
    try:
        process = subprocess.Popen(
            [*map(str, command)], 0, stdin=pipe, stdout=pipe, stderr=pipe, env={**os.environ, **(env or {})}, cwd=cwd
        )
    except (OSError, ValueError) as error:
        raise ProgramError(127, str(error)) from error
    try:
        yield from _communicate(process, filter(None, stdin), errors, deadline, watch)
        code = process.wait(deadline - monotonic())
    except subprocess.TimeoutExpired:
        code = TIMED_OUT
    finally:
        _end(process, min(10, timeout / 10))
    if code:
        raise ProgramError(code, errors.decode(errors="replace"))


def call(
    command: Sequence[object], timeout: float, stdin: Iterable[bytes] = (), env: Mapping[str, str] | None = None
) -> str:
    """Return a program's output as text. Raises ProgramError."""
    return b"".join(stream(command, timeout, stdin, env)).decode(errors="replace")


def run(*command: str, scale: float, stdin: str = "") -> str:
    """Return the output of a quick program, whose timeout `scale` multiplies. Raises Failure with all its errors."""
    try:
        return call(command, TIMEOUT_SECONDS * scale, [stdin.encode()])
    except ProgramError as error:
        raise Failure(f"{command[0]}: {error.errors.strip() or error}") from error


def _communicate(
    process: subprocess.Popen[bytes],
    source: Iterator[bytes],
    errors: bytearray,
    deadline: float,
    watch: Callable[[], None],
) -> Iterator[bytes]:
    stdin, stdout, stderr = filter(None, (process.stdin, process.stdout, process.stderr))
    os.set_blocking(stdin.fileno(), False)
    readers, unsent = [stdout, stderr], memoryview(b"")
    while readers:
        if (seconds := deadline - monotonic()) <= 0:
            raise subprocess.TimeoutExpired(process.args, 0)
        watch()
        if not stdin.closed and not (unsent := unsent or memoryview(next(source, b""))):
            stdin.close()
        readable, writable, _ = select.select(readers, [] if stdin.closed else [stdin], [], min(seconds, 1))
        if writable:
            try:
                unsent = unsent[os.write(stdin.fileno(), unsent) :]
            except BrokenPipeError:
                stdin.close()  # the exit code tells why
        for reader in readable:
            if not (chunk := reader.read(_CHUNK)):
                readers.remove(reader)
            elif reader is stdout:
                yield chunk
            else:
                errors += chunk
                del errors[:-_MAX_ERROR_BYTES]


def _end(process: subprocess.Popen[bytes], grace: float) -> None:
    """End a process. One that hangs in the kernel, as on a dead NFS server, is left behind."""
    for signal in (process.terminate, process.kill):
        signal()
        with suppress(subprocess.TimeoutExpired):
            process.wait(grace)
    for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
        pipe.close()
