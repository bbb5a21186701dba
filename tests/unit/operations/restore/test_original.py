"""Only a TLS handshake that the backup's CA verifies, at another address than the copy's, shows a running original."""

import socket
import ssl
import threading
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.errors import Unreachable
from kbootstrap.operations.restore.original import api_addresses, serves_with_ca
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.verify.world import recorded_cluster

NOW = datetime.now(UTC)
CA, OTHER_CA = (create_ca("kubernetes-ca", "demo", NOW, 10) for _ in range(2))


@pytest.mark.parametrize(("ca", "expected"), [(CA, True), (OTHER_CA, False)])
def test_the_certificate_must_be_of_the_backups_ca(ca, expected: bool, tmp_path: Path) -> None:
    spec = CertificateSpec("kube-apiserver", (), names=("kubernetes",), server=True)
    (tmp_path / "pair").write_bytes(b"".join(issue_certificate(ca, spec, NOW, 1)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair")
    client, server = socket.socketpair()

    def serve() -> None:
        with suppress(OSError), server, context.wrap_socket(server, server_side=True):
            pass

    (thread := threading.Thread(target=serve)).start()
    assert serves_with_ca(lambda: client, CA.certificate, 30) == expected
    thread.join()


@pytest.mark.parametrize("reply", [None, b"", b"HTTP/1.1 400 Bad Request\r\n\r\n"])
def test_an_open_port_is_not_enough(reply: bytes | None) -> None:
    client, server = socket.socketpair()
    with server:
        if reply is not None:
            server.sendall(reply)
            server.shutdown(socket.SHUT_WR)
        assert not serves_with_ca(lambda: client, CA.certificate, 0.05)


def test_a_host_that_forbids_forwarding_is_no_error() -> None:
    def dial() -> socket.socket:
        raise Unreachable("sshd does not allow TCP forwarding")

    assert not serves_with_ca(dial, CA.certificate, 1)


def test_addresses_that_the_copy_has_taken_over_are_not_tried() -> None:
    original = recorded_cluster()
    first, *others = original.hosts
    copy = replace(original, hosts=(replace(first, address=IPv4Address("198.18.9.9")), *others))
    assert api_addresses(original, original) == []
    assert api_addresses(original, copy) == [(str(first.address), original.apiserver_port)]
