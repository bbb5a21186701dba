"""Whose requests `open` forwards."""

import os
import shutil
import socket
import subprocess
from types import SimpleNamespace

import pytest

from kbootstrap.operations.pages import admission
from kbootstrap.operations.pages.admission import Admission

ADMISSION = Admission("/vmui/", "t0ken")
HOST = {"host": "127.0.0.1:8428"}
LINK = {**HOST, "sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}
NOBODY = 65534


@pytest.mark.parametrize(
    ("request_line", "headers", "is_admitted"),
    [
        ("GET /api/v1/query", HOST, True),
        ("GET /api/v1/query", {"host": "localhost:9000", "sec-fetch-site": "none"}, True),
        ("POST /api/v2/silences", {**HOST, "origin": "http://127.0.0.1:8428", "sec-fetch-site": "same-origin"}, True),
        ("GET /vmui/", LINK, True),
        ("GET /vmui/?g0.expr=up", LINK, True),
        ("GET /vmui/", {}, False),
        ("GET /vmui/", {"host": "site.example:8428", "sec-fetch-site": "same-origin"}, False),
        ("GET /vmui/", {"host": "127.0.0.1.site.example"}, False),
        ("GET /vmui/", {**LINK, "sec-fetch-dest": "iframe"}, False),
        ("POST /vmui/", LINK, False),
        ("GET /snapshot/create", LINK, False),
        ("GET /vmui/../snapshot/create", LINK, False),
        ("POST /api/v2/silences", {**HOST, "origin": "https://site.example"}, False),
        ("POST /api/v2/silences", {**HOST, "origin": "null"}, False),
        ("GET /api/v1/query", {**HOST, "origin": "http://127.0.0.1:3000"}, False),
        ("GET /api/v1/query", {**HOST, "sec-fetch-site": "same-site", "sec-fetch-dest": "script"}, False),
    ],
)
def test_another_site_can_only_link_to_the_page(request_line, headers, is_admitted):
    assert (ADMISSION.objection(f"{request_line} HTTP/1.1", headers) == "") is is_admitted


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        yield server


@pytest.mark.parametrize(("more", "connection"), [("", "close"), ("Upgrade: websocket\r\n", "Upgrade")])
def test_a_request_gets_the_token_and_is_the_last_of_its_connection(listener, more, connection):
    head = f"POST /a HTTP/1.1\r\nHost: localhost\r\n{more}"
    with socket.create_connection(listener.getsockname()) as client, listener.accept()[0] as accepted:
        client.sendall(f"{head}Connection: keep-alive\r\n\r\nbody".encode())
        sent = ADMISSION.admit(accepted).decode()
    assert sent == f"{head}Connection: {connection}\r\nX-Kbootstrap-Authorization: Bearer t0ken\r\n\r\nbody"


@pytest.fixture(params=["linux", pytest.param("darwin", marks=pytest.mark.optional)])
def platform(request, monkeypatch):
    if request.param == "darwin" and not shutil.which("lsof"):
        pytest.skip("lsof is not installed")
    monkeypatch.setattr(admission, "sys", SimpleNamespace(platform=request.param))


@pytest.mark.usefixtures("platform")
def test_a_client_that_has_gone_belongs_to_nobody(listener):
    with socket.create_connection(listener.getsockname()) as client, listener.accept()[0] as accepted:
        assert admission.is_own(accepted)
        client.close()
        assert not admission.is_own(accepted)


@pytest.mark.slow
@pytest.mark.usefixtures("platform")
@pytest.mark.skipif(os.getuid() != 0, reason="needs root, to be another user")
@pytest.mark.parametrize(("sudo_user", "is_admitted"), [("1000", False), (str(NOBODY), True)])
def test_another_user_is_refused_unless_it_has_run_sudo(listener, monkeypatch, sudo_user, is_admitted):
    monkeypatch.setenv("SUDO_UID", sudo_user)
    command = [
        "curl",
        "--silent",
        "--noproxy",
        "*",
        "--max-time",
        "30",
        "http://{}:{}/".format(*listener.getsockname()),
    ]
    with subprocess.Popen(command, user=NOBODY, stdout=subprocess.PIPE, text=True) as client:
        with listener.accept()[0] as accepted:
            assert (ADMISSION.admit(accepted) is not None) is is_admitted
        assert ("serves only the user who started it" in client.stdout.read()) is not is_admitted
