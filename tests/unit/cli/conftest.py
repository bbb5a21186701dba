"""Shared fixtures for the CLI tests."""

import socket
from pathlib import Path

import pytest

from tests.support.inventories import BASE


@pytest.fixture(autouse=True)
def block_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """Block connections: a command that fails to reject its input would contact the inventory's addresses."""

    def refuse(_socket: socket.socket, address: object) -> None:
        raise AssertionError(f"a test of commands wanted to connect to {address}")

    monkeypatch.setattr(socket.socket, "connect", refuse)
    monkeypatch.setattr(socket.socket, "connect_ex", refuse)


@pytest.fixture
def inventory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """A valid inventory, with no recorded runs."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    file = tmp_path / "inventory.yml"
    file.write_text(BASE)
    return str(file)
