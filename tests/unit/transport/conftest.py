"""A real OpenSSH server for each test that asks for one: an ordinary process on a loopback port, with its own keys."""

import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kbootstrap.transport.connection import Connection
from kbootstrap.transport.ssh import connect
from tests.support.ssh.server import Server, make_server, server

__all__ = ["make_server", "server"]


@pytest.fixture
def connection(server: Server) -> Iterator[Connection]:
    opened = connect(server.host())
    yield opened
    opened.close()


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[Path], None]]:
    """An ssh-agent; call it with a key to add."""
    sock = tmp_path / "agent"
    process = subprocess.Popen(["ssh-agent", "-D", "-a", sock], stdout=subprocess.DEVNULL)
    monkeypatch.setenv("SSH_AUTH_SOCK", str(sock))
    while not _listens(sock):  # the socket exists before the agent listens on it
        time.sleep(0.01)

    def add(key: Path) -> None:
        subprocess.run(["ssh-add", "-q", key], check=True)

    yield add
    process.terminate()
    process.wait(5)


def _listens(sock: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(sock)) == 0
