"""A scratch place: processes on loopback ports, in a folder that takes them with it; here, on this machine."""

import os
import re
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from kbootstrap.errors import CommandFailed
from kbootstrap.workflows.archives.faults import Unproven

LOOPBACK = "127.0.0.1"
POLL_SECONDS = 0.1
START_SECONDS = 60
STOP_SECONDS = 10
_LAST_LINES = 15
NO_VERDICT = "this says nothing about the backup: try again, or on another machine with `backup rehearse --on HOST`"

_RUN = 'echo $$ >"$1"; shift; exec "$@"'
"""The folder's keeper must know a process before that does anything."""

_SHELL_CODES = 126
"""From here on an exit code is the shell's: the program could not be run, or a signal ended it."""
_MACHINE_TROUBLE = re.compile(
    "no space left on device|disk quota exceeded|read-only file system|too many open files|out of memory"
    "|cannot allocate memory|address already in use",
    re.IGNORECASE,
)


class Rejected(CommandFailed):
    """A program ran and rejected its input. No other failure of a program says anything about a backup."""


def is_rejection(code: int, output: str) -> bool:
    """Whether a program that ended like this failed because of its input, and not because of the machine."""
    return 0 < code < _SHELL_CODES and not _MACHINE_TROUBLE.search(output)


def failure(code: int, command: str, output: str, host: str | None = None) -> CommandFailed:
    """The error for a program that ended with `code`."""
    kind = Rejected if is_rejection(code, output) else CommandFailed
    return kind(f"ended with exit code {code}", host=host, command=command, output=last_lines(output))


def why_not_runnable(place: "Place", etcdutl: Path) -> str:
    """Why the place cannot run the hosts' binaries (another architecture, a noexec mount); empty if it can."""
    try:
        place.run((etcdutl, "version"), seconds=START_SECONDS)
    except CommandFailed as error:
        return f"{etcdutl} {error.message}"
    return ""


class Place(Protocol):
    """Where a backup is tried. Paths are those of its machine."""

    def bring(self, file: Path) -> Path:
        """A file of this machine, where the place's programs find it."""
        ...

    def write(self, name: str, content: bytes) -> Path:
        """A file that only its user may read."""
        ...

    def path(self, name: str) -> Path:
        """Where something of that name may be made."""
        ...

    def run(self, argv: Sequence[object], *, seconds: float, environment: Mapping[str, str] | None = None) -> str:
        """A program's output. Raises CommandFailed, which may be Rejected."""
        ...

    def start(self, name: str, argv: Sequence[object]) -> None:
        """A process that runs until it is stopped, or the folder goes."""
        ...

    def exit_code(self, name: str) -> int | None:
        """How a process ended; None while it runs."""
        ...

    def said(self, name: str) -> str:
        """The last lines of a process's log."""
        ...

    def ports(self, count: int) -> list[int]:
        """Ports of its loopback that nobody listens on, all different."""
        ...

    def reach(self, port: int) -> int:
        """The port of this machine's loopback that leads to one of its."""
        ...

    def stop(self) -> None:
        """Ends all processes. They have nothing to save."""
        ...


def wait(place: Place, name: str, ready: Callable[[], bool], *, seconds: float) -> None:
    """Until a process is ready. Raises Unproven when it rejects the data; CommandFailed when it is killed or late."""
    deadline = time.monotonic() + seconds
    while not ready():
        code = place.exit_code(name)
        if code is not None:
            log = place.said(name)
            if is_rejection(code, log):
                raise Unproven(f"{name} ended with exit code {code} on the restored data", output=log)
            raise CommandFailed(f"{name} ended with exit code {code}", output=log, hint=NO_VERDICT)
        if time.monotonic() > deadline:
            raise CommandFailed(
                f"{name} was not ready within {seconds:.0f} s", output=place.said(name), hint=NO_VERDICT
            )
        time.sleep(POLL_SECONDS)


def free_ports(count: int) -> list[int]:
    """Ports of this machine's loopback that nobody listens on, all different."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for each in sockets:
            each.bind((LOOPBACK, 0))
        return [int(each.getsockname()[1]) for each in sockets]
    finally:
        for each in sockets:
            each.close()


@dataclass(slots=True)
class Scratch:
    """A private folder of this machine (see kbootstrap/private.py), and what runs in it."""

    folder: Path
    _running: dict[str, "subprocess.Popen[bytes]"] = field(default_factory=dict)

    def bring(self, file: Path) -> Path:
        return file

    def path(self, name: str) -> Path:
        return self.folder / name

    def write(self, name: str, content: bytes) -> Path:
        path = self.folder / name
        with open(path, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
        return path

    def run(self, argv: Sequence[object], *, seconds: float, environment: Mapping[str, str] | None = None) -> str:
        words = [str(word) for word in argv]
        shown = " ".join([Path(words[0]).name, *words[1:]])
        try:
            done = subprocess.run(
                words, cwd=self.folder, env={**os.environ, **(environment or {})}, timeout=seconds,
                stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise CommandFailed(f"took longer than {seconds:.0f} s", command=shown) from None
        except OSError as error:
            raise CommandFailed(f"cannot be run: {error.strerror}", command=shown) from error
        if done.returncode != 0:
            raise failure(done.returncode, shown, done.stderr or done.stdout)
        return done.stdout

    def start(self, name: str, argv: Sequence[object]) -> None:
        log = self.folder / f"{name}.log"
        words = ["sh", "-c", _RUN, name, str(self.folder / f"{name}.pid"), *(str(word) for word in argv)]
        with log.open("wb") as output:
            self._running[name] = subprocess.Popen(
                words, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )

    def exit_code(self, name: str) -> int | None:
        return self._running[name].poll()

    def said(self, name: str) -> str:
        return last_lines((self.folder / f"{name}.log").read_text(errors="replace"))

    def ports(self, count: int) -> list[int]:
        return free_ports(count)

    def reach(self, port: int) -> int:
        return port

    def stop(self) -> None:
        """The last one first."""
        for name, process in reversed(self._running.items()):
            process.kill()
            process.wait(STOP_SECONDS)
            (self.folder / f"{name}.pid").unlink(missing_ok=True)
        self._running.clear()


def last_lines(text: str) -> str:
    """What matters of a log."""
    return "\n".join(text.strip().splitlines()[-_LAST_LINES:])
