"""External DNS names, queried by the real scripts over a real socket."""

import socket
from collections.abc import Iterator
from threading import Thread

import pytest

from kbootstrap.model.sections.settings import Timeouts
from kbootstrap.verify.support.dns import lookup_script, query_result, query_script, resolved_names
from tests.support.local_host import shell

KNOWN = b"\x08registry\x07example\x00\x00\x01\x00\x01"
"""A query for the addresses of registry.example, in wire format."""


@pytest.fixture
def port() -> Iterator[int]:
    """A name server that knows one name."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))

        def serve() -> None:
            while question := server.recvfrom(512):
                packet, asker = question
                if not packet:
                    return
                code = 0 if packet[12:] == KNOWN else 3
                server.sendto(packet[:2] + bytes([0x81, 0x80 | code]) + packet[4:], asker)

        thread = Thread(target=serve)
        thread.start()
        yield server.getsockname()[1]
        server.sendto(b"", server.getsockname())
        thread.join()


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["registry.example"], "found"),
        (["other.example", "registry.example"], "found"),
        (["other.example"], "no such name (NXDOMAIN)"),
    ],
)
def test_a_name_server_is_queried(names: list[str], expected: str, port: int) -> None:
    assert query_result(shell(query_script("127.0.0.1", port, names, Timeouts())).text) == expected


def test_no_response_is_reported() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
        unused.bind(("127.0.0.1", 0))
        closed = unused.getsockname()[1]
    assert (
        query_result(shell(query_script("127.0.0.1", closed, ["registry.example"], Timeouts())).text) == "no response"
    )


def test_the_names_that_a_host_resolves() -> None:
    """Given names and source hostnames are resolved through DNS only, not through the host's own files."""
    sources = "grep() { echo http://deb.example; echo https://mirror.example; }\n"
    stub = 'timeout() { [ "$*" = "5 getent -s dns ahostsv4 deb.example." ]; }\n'
    result = shell(sources + stub + lookup_script(["registry.example"], Timeouts()))
    assert resolved_names(result.text) == ("deb.example",)
    assert resolved_names("ssh: the connection was lost") == ()
