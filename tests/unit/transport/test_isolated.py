"""Tunnels in a separate process."""

import socket
from collections.abc import Callable
from dataclasses import replace

import pytest

from kbootstrap.errors import Unreachable
from kbootstrap.transport.isolated import isolated_tunnels
from kbootstrap.transport.timeouts import Timeouts
from tests.support.ssh.echo import echo_server, exchange
from tests.support.ssh.server import Server


def test_each_remote_gets_a_port_and_all_close_together(make_server: Callable[..., Server]) -> None:
    host = replace(make_server().host(), labels=frozendict({"disk": "fast"}))
    with echo_server() as one, echo_server() as other:
        with isolated_tunnels(Timeouts()) as open_tunnels:
            ways = open_tunnels(host, [("127.0.0.1", one), ("127.0.0.1", other)])
            ways += open_tunnels(host, [("127.0.0.1", one)])
            assert [exchange(way, b"to and fro" * 1000) for way in ways] == [b"to and fro" * 1000] * 3
        for way in ways:
            with pytest.raises(OSError):
                socket.create_connection(("127.0.0.1", way), 1)


def test_a_connection_failure_is_reported(make_server: Callable[..., Server]) -> None:
    server = make_server()
    server.stop()
    with pytest.raises(Unreachable) as caught, isolated_tunnels(Timeouts()) as open_tunnels:
        open_tunnels(server.host(), [("127.0.0.1", 1)])
    assert caught.value.host == "cp1"
    assert "refused the connection" in caught.value.message
