"""The agent's health checks tell failures apart, on real sockets."""

import ctypes
import socket
import struct
import time
from datetime import UTC, datetime

import pytest

from kbootstrap.agent.client import Client
from kbootstrap.agent.loop import Loop
from kbootstrap.agent.results import CheckOutcome
from kbootstrap.agent.tls import Tls
from kbootstrap.pki.issue import create_ca
from tests.support.agent_servers import CA, Server
from tests.support.ssh.server import free_port


def check(client, timeout=30):
    return Loop().check({"": client}, timeout)[""]


def client_of(server, directory):
    return Client(f"https://{server.netloc}/readyz", Tls(str(directory / "ca.crt")))


def drop_packets(stream):
    """Have the kernel discard all that arrives for a socket: SO_ATTACH_FILTER with the program `ret #0`."""
    program = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    stream.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", 1, ctypes.addressof(program)))


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path) as running:
        yield running


@pytest.fixture
def client(server, tmp_path):
    made = client_of(server, tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize(
    ("status", "result"), [(200, (CheckOutcome.OK, "")), (500, (CheckOutcome.ERROR, "/readyz says 500"))]
)
def test_one_check_in_ten_makes_a_handshake(server, client, status, result):
    server.status = status
    assert {check(client) for _ in range(21)} == {result}
    assert server.handshakes == 3


def test_a_closed_idle_connection_is_no_failure(server, client):
    server.closes = True
    assert [check(client).outcome for _ in range(3)] == [CheckOutcome.OK] * 3


def test_a_slow_server_is_not_a_dead_host(server, client):
    check(client)
    server.response_delay = server.handshake_delay = 5
    assert check(client, 1) == (CheckOutcome.SLOW, "the response timed out")
    assert check(client, 1) == (CheckOutcome.SLOW, "the TLS handshake timed out")


def test_a_dead_host_is_recognized_on_an_open_connection_and_on_a_new_one(server, client):
    check(client)
    drop_packets(server.latest)
    drop_packets(server.socket)
    assert [check(client, 1).outcome for _ in range(2)] == [CheckOutcome.UNREACHED] * 2


def test_a_closed_port():
    assert check(Client(f"tcp://127.0.0.1:{free_port()}", Tls())) == (CheckOutcome.REFUSED, "Connection refused")


def test_a_timeout_does_not_count_if_the_agent_did_not_run(server, client):
    drop_packets(server.socket)
    loop = Loop()
    pending = loop.start(client, 0.1)
    time.sleep(0.1)
    loop.sleep(0)
    assert pending.result.outcome is CheckOutcome.LATE


def test_a_certificate_for_another_address_is_not_trusted(tmp_path):
    with Server(tmp_path, name="127.0.0.2") as server:
        assert check(client_of(server, tmp_path)).outcome is CheckOutcome.UNTRUSTED


def test_the_ca_file_is_followed(tmp_path):
    new = create_ca("new-ca", "demo", datetime.now(UTC), 365)
    with Server(tmp_path, ca=new) as server:
        client, outcomes = client_of(server, tmp_path), []
        for content in (CA.certificate, b"", CA.certificate + new.certificate):
            (tmp_path / "ca.crt").write_bytes(content)
            outcomes.append(check(client).outcome)
        client.close()
    assert outcomes == [CheckOutcome.UNTRUSTED, CheckOutcome.UNKNOWN, CheckOutcome.OK]
