"""Differences between control machines. macOS is simulated by the errors that its system calls return."""

import errno
import resource
import socket
import ssl
import sys
import threading
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.compat import raise_file_limit, set_ack_timeout, verifying_context
from kbootstrap.errors import CommandFailed, LabError
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard
from kbootstrap.operations.timers import LocalSystemd, TimerJob, install_timer
from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.keys import new_key, private_pem
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.transport.failure import translate_error
from kbootstrap.transport.forward import forward
from kbootstrap.transport.timeouts import Timeouts


@pytest.fixture
def macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")


@pytest.mark.parametrize(
    ("wanted", "allowed", "expected"), [(2000, 24_576, 2000), (10**6, 24_576, 10_240), (2000, 256, 256)]
)
def test_the_file_limit_rises_as_far_as_macos_allows(
    monkeypatch: pytest.MonkeyPatch, wanted: int, allowed: int, expected: int
) -> None:
    limits = [256, resource.RLIM_INFINITY]

    def setrlimit(_kind: int, new: tuple[int, int]) -> None:
        if new[0] > allowed:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = new

    monkeypatch.setattr(resource, "getrlimit", lambda _kind: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    raise_file_limit(wanted)
    assert limits == [expected, resource.RLIM_INFINITY]


@pytest.mark.usefixtures("macos")
def test_macos_gets_the_timeout_in_seconds() -> None:
    sock = Mock()
    set_ack_timeout(sock, 20.0)
    sock.setsockopt.assert_called_once_with(socket.IPPROTO_TCP, 0x80, 20)


def test_a_tunnel_closes_although_its_listener_cannot_be_shut_down(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "shutdown", Mock(side_effect=OSError(errno.ENOTCONN, "not connected")))

    def open_and_close() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener, forward(listener, Mock()):
            pass

    thread = threading.Thread(target=open_and_close, daemon=True)
    thread.start()
    thread.join(10)
    assert not thread.is_alive()


def test_the_artifact_server_does_not_look_up_its_own_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "getfqdn", Mock(side_effect=AssertionError))
    with ArtifactServer([], bind="127.0.0.1") as server:
        assert server.port


def test_a_ca_without_key_usage_is_trusted(tmp_path: Path) -> None:
    key, now, name = new_key(), datetime.now(UTC), x509.Name.from_rfc4514_string("CN=own")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    root = builder.add_extension(x509.BasicConstraints(True, None), True).sign(key, hashes.SHA256())
    ca = CA(root.public_bytes(serialization.Encoding.PEM), private_pem(key))
    file = tmp_path / "server.pem"
    file.write_bytes(b"".join(issue_certificate(ca, CertificateSpec("api", names=("api",), server=True), now, 1)))
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(file)

    def handshake(hostname: str) -> ssl.SSLObject:
        requests, responses = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = verifying_context(ca.certificate.decode()).wrap_bio(responses, requests, server_hostname=hostname)
        for side in (client, serving.wrap_bio(requests, responses, server_side=True)) * 2:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return client

    assert handshake("api").getpeercert()
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake("other")


@pytest.mark.usefixtures("macos")
def test_no_route_to_a_host_may_be_a_missing_permission() -> None:
    error = translate_error(OSError(errno.EHOSTUNREACH, "No route to host"), "192.0.2.1:22", Timeouts())
    assert "Local Network" in (error.hint or "")


@pytest.mark.usefixtures("macos")
def test_a_lab_needs_linux() -> None:
    with pytest.raises(LabError, match="a lab needs Linux"):
        Lab("lab")
    with pytest.raises(LabError, match="a lab needs Linux"):
        Lab.up(standard(name="lab"))


def test_a_missing_systemd_is_not_blamed_on_the_schedule(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(CommandFailed, match="systemd-analyze cannot be run here"):
        install_timer(TimerJob("job", "Job", "daily", ("true",)), LocalSystemd(tmp_path))
