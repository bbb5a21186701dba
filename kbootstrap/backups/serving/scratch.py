"""A scratch environment on this machine: processes on loopback ports that are removed with their directory."""

import os
import re
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.errors import CommandFailed
from kbootstrap.waiting import poll

LOOPBACK = "127.0.0.1"
POLL_SECONDS = 0.1
START_SECONDS = 60
STOP_SECONDS = 10
_LAST_LINES = 15
INCONCLUSIVE = "this says nothing about the backup: try again, or on another machine (`backup rehearse` has --host)"

_RUN = 'echo $$ >"$1"; shift; exec "$@"'
"""Writes the PID file first: the directory's cleanup process must know a process before it does anything."""

_SHELL_CODES = 126
"""Exit codes from this one up come from the shell: the binary could not be run, or was killed by a signal."""
_MACHINE_ERROR = re.compile(
    "no space left on device|disk quota exceeded|read-only file system|too many open files|out of memory"
    "|cannot allocate memory|address already in use",
    re.IGNORECASE,
)


class Rejected(CommandFailed):
    """A binary ran and rejected its input. This is the only command failure that says anything about a backup."""


def is_rejection(code: int, output: str) -> bool:
    """Whether this exit code and output indicate bad input rather than a problem with the machine."""
    return 0 < code < _SHELL_CODES and not _MACHINE_ERROR.search(output)


def command_error(code: int, command: str, output: str, host: str | None = None) -> CommandFailed:
    """Return the error for a failed command: Rejected if it refused its input, otherwise CommandFailed."""
    kind = Rejected if is_rejection(code, output) else CommandFailed
    return kind(f"exited with code {code}", host=host, command=command, output=last_lines(output))


def why_not_runnable(scratch: ScratchEnvironment, etcdutl: Path) -> str:
    """Why the environment cannot run its binaries, as on a noexec mount; empty if it can."""
    try:
        scratch.run((etcdutl, "version"), seconds=START_SECONDS)
    except CommandFailed as error:
        return f"{etcdutl} {error.message}"
    return ""


class ScratchEnvironment(Protocol):
    """A scratch environment for testing a backup. Paths refer to the machine that it is on."""

    def add_file(self, file: Path) -> Path:
        """Make a local file available in the environment, and return its path there."""
        ...

    def take_file(self, name: str, target: Path) -> None:
        """Replace a local file with one from the scratch directory."""
        ...

    def write(self, name: str, content: bytes) -> Path:
        """Write a file that only its owner can read."""
        ...

    def path(self, name: str) -> Path:
        """The path for a name in the scratch directory."""
        ...

    def run(self, argv: Sequence[object], *, seconds: float, environment: Mapping[str, str] | None = None) -> str:
        """Run a command and return its output. Raises CommandFailed or its subclass Rejected."""
        ...

    def start(self, name: str, argv: Sequence[object]) -> None:
        """Start a process that runs until it is stopped or the directory is removed."""
        ...

    def exit_code(self, name: str) -> int | None:
        """The exit code of a process; None while it runs."""
        ...

    def log_tail(self, name: str) -> str:
        """The last lines of a process's log."""
        ...

    def ports(self, count: int) -> list[int]:
        """Find distinct free loopback ports in the environment."""
        ...

    def forward(self, port: int) -> int:
        """The local loopback port that leads to a port in the environment."""
        ...

    def stop(self) -> None:
        """Kill all processes started in the scratch environment. They have no state to save."""
        ...


def wait_until_ready(scratch: ScratchEnvironment, name: str, ready: Callable[[], bool], *, seconds: float) -> None:
    """Wait until a process is ready. Raises Unproven if it rejects the data, CommandFailed if killed or too slow."""

    def is_ready() -> bool:
        if ready():
            return True
        if (code := scratch.exit_code(name)) is None:
            return False
        log = scratch.log_tail(name)
        if is_rejection(code, log):
            raise Unproven(f"{name} exited with code {code} on the restored data", output=log)
        raise CommandFailed(f"the temporary {name} exited with code {code}", output=log, hint=INCONCLUSIVE)

    if not poll(is_ready, seconds, POLL_SECONDS):
        raise CommandFailed(
            f"{name} was not ready within {seconds:.0f} s", output=scratch.log_tail(name), hint=INCONCLUSIVE
        )


def free_ports(count: int) -> list[int]:
    """Find distinct free loopback ports on this machine."""
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((LOOPBACK, 0))).getsockname()[1] for _ in range(count)]


@dataclass(slots=True)
class LocalScratch:
    """A private directory on this machine (see kbootstrap/private.py), and the processes that run in it."""

    directory: Path
    _running: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)

    def add_file(self, file: Path) -> Path:
        return file

    def take_file(self, name: str, target: Path) -> None:
        (self.directory / name).replace(target)

    def path(self, name: str) -> Path:
        return self.directory / name

    def write(self, name: str, content: bytes) -> Path:
        path = self.directory / name
        with open(path, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
        return path

    def run(self, argv: Sequence[object], *, seconds: float, environment: Mapping[str, str] | None = None) -> str:
        words = [str(word) for word in argv]
        shown = " ".join([Path(words[0]).name, *words[1:]])
        try:
            result = subprocess.run(
                words, cwd=self.directory, env={**os.environ, **(environment or {})}, timeout=seconds,
                stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise CommandFailed(f"the backup check took longer than {seconds:.0f} s", command=shown) from None
        except OSError as error:
            raise CommandFailed(f"the backup check cannot be run: {error.strerror}", command=shown) from error
        if result.returncode != 0:
            raise command_error(result.returncode, shown, result.stderr or result.stdout)
        return result.stdout

    def start(self, name: str, argv: Sequence[object]) -> None:
        log = self.directory / f"{name}.log"
        words = ["sh", "-c", _RUN, name, str(self.directory / f"{name}.pid"), *(str(word) for word in argv)]
        with log.open("wb") as output:
            self._running[name] = subprocess.Popen(
                words,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def exit_code(self, name: str) -> int | None:
        return self._running[name].poll()

    def log_tail(self, name: str) -> str:
        return last_lines((self.directory / f"{name}.log").read_text(errors="replace"))

    def ports(self, count: int) -> list[int]:
        return free_ports(count)

    def forward(self, port: int) -> int:
        return port

    def stop(self) -> None:
        """Kill all processes started in the scratch directory, in reverse start order."""
        for name, process in reversed(self._running.items()):
            process.kill()
            process.wait(STOP_SECONDS)
            (self.directory / f"{name}.pid").unlink(missing_ok=True)
        self._running.clear()


def last_lines(text: str) -> str:
    """The last lines of a log, for an error message."""
    return "\n".join(text.strip().splitlines()[-_LAST_LINES:])
