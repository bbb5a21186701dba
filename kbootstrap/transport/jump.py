"""Connections through others: jump hosts, each shared by all hosts behind it, and the process of a ProxyCommand."""

import os
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import Popen, TimeoutExpired
from tempfile import TemporaryFile

import fabric
from paramiko import SSHException

from kbootstrap.transport.route import Target

END_SECONDS = 1.0


@dataclass(slots=True, eq=False)
class Jump:
    """A chain of one or more jump hosts, with a reference count."""

    hops: tuple[Target, ...]
    opened: Future[fabric.Connection] = field(default_factory=Future)
    users: int = 0

    @property
    def connection(self) -> fabric.Connection:
        """The connection to the last hop. Blocks until it is open, and raises the error if opening failed."""
        return self.opened.result()

    @property
    def lost(self) -> bool:
        return self.opened.done() and (self.opened.exception() is not None or not self.connection.is_connected)


class Jumps:
    """A pool of shared jump host connections. The first caller opens a connection and the last one closes it."""

    def __init__(self, open_chain: Callable[[tuple[Target, ...]], fabric.Connection]) -> None:
        self._open_chain = open_chain
        self._lock = threading.Lock()
        self._jumps: dict[tuple[Target, ...], Jump] = {}

    def acquire(self, hops: tuple[Target, ...]) -> Jump:
        """Return the shared connection through `hops`. If opening fails, waiters get the error; the next retries."""
        with self._lock:
            jump = self._jumps.get(hops)
            first = jump is None or jump.lost
            if jump is None or first:
                jump = self._jumps[hops] = Jump(hops)
            jump.users += 1
        if first:
            try:
                jump.opened.set_result(self._open_chain(hops))
            except BaseException as error:
                jump.opened.set_exception(error)
        jump.opened.result()
        return jump

    def release(self, jump: Jump) -> None:
        with self._lock:
            jump.users -= 1
            if jump.users > 0:
                return
            if self._jumps.get(jump.hops) is jump:
                del self._jumps[jump.hops]
        close_chain(jump.connection)


def close_chain(connection: fabric.Connection) -> None:
    """Close a connection and all of its gateways, innermost first."""
    while isinstance(connection, fabric.Connection):
        close_quietly(connection)
        connection = connection.gateway


def close_quietly(connection: fabric.Connection) -> None:
    """Close one connection, ignoring errors if it or its gateway is already dead."""
    with suppress(SSHException, OSError, EOFError):
        connection.client.close()


class ProxySocket(socket.socket):
    """A socket connected to the stdin and stdout of an SSH ProxyCommand, which the user's shell runs, as in OpenSSH.

    paramiko's own class uses no shell, and busy-waits on a command that has exited.
    """

    def __init__(self, command: str) -> None:
        ours, theirs = socket.socketpair()
        super().__init__(fileno=ours.detach())
        self._errors = TemporaryFile()  # noqa: SIM115 - stays open for the life of the socket
        shell = os.environ.get("SHELL") or "/bin/sh"
        with theirs:
            end = theirs.fileno()
            self._process = Popen([shell, "-c", f"exec {command}"], stdin=end, stdout=end, stderr=self._errors)

    def close(self) -> None:
        """Close the socket and terminate the ProxyCommand process."""
        super().close()
        self._process.terminate()
        with suppress(TimeoutExpired):
            self._process.wait(END_SECONDS)

    def stderr(self) -> str:
        """Return the standard error of the ProxyCommand process."""
        self._errors.seek(0)
        return self._errors.read().decode(errors="replace").strip()
