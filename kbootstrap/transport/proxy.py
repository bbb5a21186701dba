"""ProxyCommand support: a subprocess that replaces the TCP connection to a server."""

import os
import socket
from contextlib import suppress
from subprocess import Popen, TimeoutExpired
from tempfile import TemporaryFile

END_SECONDS = 1.0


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
