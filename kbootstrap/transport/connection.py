"""The connection interface used by the rest of the tool. `ssh.py` provides the real connection; tests use a fake."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

from kbootstrap.errors import CheckFailed, CommandFailed, Unreachable
from kbootstrap.shell import Script

COMMAND_TIMEOUT = 120.0
"""Default command timeout in seconds."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a command. Output is captured up to a size limit (see `truncated`)."""

    host: str
    command: str
    exit_code: int
    stdout: bytes
    stderr: bytes
    seconds: float
    truncated: bool = False

    @property
    def ok(self) -> bool:
        return self.exit_code == 0

    @property
    def text(self) -> str:
        """Standard output, decoded and stripped."""
        return self.stdout.decode(errors="replace").strip()

    @property
    def errors(self) -> str:
        """Standard error, decoded and stripped."""
        return self.stderr.decode(errors="replace").strip()

    def require(self, message: str | None = None, *, hint: str | None = None) -> Result:
        """Return this result if the command succeeded. Raises CommandFailed, with the output, otherwise."""
        if self.ok:
            return self
        raise CommandFailed(
            message or f"command failed with exit code {self.exit_code}",
            host=self.host,
            command=self.command,
            output="\n".join(part for part in (self.text, self.errors) if part),
            hint=hint,
        )


class CommandNotStarted(Unreachable):
    """The host's login shell did not start a command. `output` is what the SSH login printed instead."""


class DialFailed(CheckFailed):
    """A TCP connection from a host to another address was refused or timed out."""


class Stream(Protocol):
    """A socket-like TCP connection that a host opened on behalf of this machine."""

    def recv(self, size: int, /) -> bytes: ...

    def sendall(self, data: bytes, /) -> None: ...

    def settimeout(self, seconds: float | None, /) -> None: ...

    def shutdown(self, how: int, /) -> None: ...

    def close(self) -> None: ...


class Connection(Protocol):
    """A live connection to one host. Commands run as root (through sudo where the login is not root).

    Raises Unreachable when the host cannot be reached or logged in to, or the connection is lost.
    """

    @property
    def name(self) -> str:
        """The host's name in the inventory."""
        ...

    @property
    def scale(self) -> float:
        """The timeout multiplier for this host. Callers have already applied it to `timeout` arguments."""
        ...

    def run(
        self,
        command: Script,
        *,
        stdin: bytes | None = None,
        timeout: float = COMMAND_TIMEOUT,
        on_line: Callable[[str], None] | None = None,
    ) -> Result:
        """Run a shell command line as root and return its result, regardless of the exit code.

        Use `stdin` for data that must not appear in a process list. `on_line` receives each line of standard output
        as it arrives. Raises CommandFailed after `timeout` seconds, and terminates the remote process.
        """
        ...

    def run_script(
        self, script: Script, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        """Run a POSIX shell script. It is sent through stdin, so its text never appears in a process list."""
        ...

    def hold(self, command: Script, *, timeout: float = COMMAND_TIMEOUT) -> AbstractContextManager[str]:
        """Start a command as root, yield its first line of output, and keep it running while the context is open.

        The command's stdin stays open until the context exits. The host closes it if this machine or the connection
        dies, so a lock held by `flock … cat` never outlives its owner. `timeout` limits the wait for the first line;
        an empty line means that the command exited without output.
        """
        ...

    def put(self, content: bytes, path: str, *, mode: int = 0o600) -> None:
        """Write a file atomically, owned by root."""
        ...

    def put_file(self, source: str, path: str, *, mode: int = 0o644) -> None:
        """Upload a local file of any size to `path`, atomically and with bounded memory use."""
        ...

    def get(self, path: str) -> bytes:
        """Return a file's content. Raises CommandFailed if it cannot be read or is larger than 64 MiB."""
        ...

    def serve_locally(self, port: int) -> AbstractContextManager[int]:
        """Yield a loopback port on the host that forwards to local `port` (ssh -R)."""
        ...

    def tunnel(self, remote_host: str, remote_port: int) -> AbstractContextManager[int]:
        """Yield a local loopback port that forwards to the remote address (ssh -L)."""
        ...

    def dial(self, remote_host: str, remote_port: int, *, timeout: float) -> Stream:
        """Open one TCP connection from the host to the remote address (ssh -W).

        Raises DialFailed when the address does not accept it, Unreachable when sshd does not allow forwarding.
        """
        ...

    def reconnect(self, *, timeout: float) -> None:
        """Reopen the connection, for example after a reboot, retrying for up to `timeout` seconds.

        Raises Unreachable with the last attempt's reason.
        """
        ...

    def close(self) -> None:
        """Close the connection. Safe to call twice."""
        ...
