"""The API client against a server that misbehaves. tests/contracts/test_verify.py uses a real apiserver."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.verify.support.api import ApiAccess
from kbootstrap.verify.support.kube import EXEC_PROTOCOL, Kube, create_client
from tests.support.probes.server import Reaction, answer, serving

KEY, ACCEPT = "dGhlIHNhbXBsZSBub25jZQ==", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
"""The example handshake of RFC 6455."""
SUCCESS = {"metadata": {}, "status": "Success"}
FAILURE = {"status": "Failure", "details": {"causes": [{"reason": "ExitCode", "message": "2"}]}}
CLOSE = b"\x88\x00"


@pytest.fixture(autouse=True)
def example_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("websocket._handshake._create_sec_websocket_key", lambda: KEY)


def exec_response(*output: bytes, status: dict[str, object] | None = None) -> bytes:
    """A kubelet's WebSocket handshake and messages."""
    messages = (b"\x01", *output, *([b"\x03" + json.dumps(status).encode()] if status else ()))
    headers = {"Upgrade": "websocket", "Connection": "Upgrade", "Sec_WebSocket_Protocol": EXEC_PROTOCOL}
    handshake = answer("101 Switching Protocols", b"", Sec_WebSocket_Accept=ACCEPT, **headers)
    return handshake + b"".join(bytes((0x82, len(message))) + message for message in messages)


@contextmanager
def client(directory: Path, reaction: Reaction, address: str = "127.0.0.1", scale: float = 1.0) -> Iterator[Kube]:
    with serving(directory, lambda _: reaction, names=(IPv4Address(address),)) as server:
        yield create_client(ApiAccess(server.target.port, server.credentials), scale)


@pytest.mark.parametrize("proxy", ["HTTPS_PROXY", "https_proxy"])
def test_the_environments_proxy_is_bypassed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, proxy: str) -> None:
    monkeypatch.setenv(proxy, "http://127.0.0.1:1")
    with client(tmp_path, Reaction(answer("403 Forbidden", b'{"message": "denied"}'), "close")) as api:
        with pytest.raises(CommandFailed, match="API returned 403: denied"):
            api.get("/api/v1/namespaces")
        with pytest.raises(CommandFailed, match="API returned 403: denied"):
            api.run("default", "pod", ["true"])


def test_a_certificate_for_another_name_is_rejected(tmp_path: Path) -> None:
    with client(tmp_path, Reaction(answer()), "192.0.2.1") as api, pytest.raises(Unreachable, match="mismatch"):
        api.get("/version")


@pytest.mark.parametrize("reaction", [Reaction(), Reaction(then="reset"), Reaction(answer()[:-1], "close")])
def test_a_missing_or_partial_response_is_unreachable(tmp_path: Path, reaction: Reaction) -> None:
    with client(tmp_path, reaction, scale=0.05) as api, pytest.raises(Unreachable, match="does not respond"):
        api.get("/version")


@pytest.mark.parametrize(
    ("output", "status", "result"),
    [((), SUCCESS, "exit code 0"), ((b"\x01one ", b"\x02two\n"), FAILURE, "exit code 2: one two")],
)
def test_exec_returns_the_exit_code_and_output(
    tmp_path: Path, output: tuple[bytes, ...], status: dict[str, object], result: str
) -> None:
    with serving(tmp_path, lambda _: Reaction(exec_response(*output, status=status) + CLOSE)) as server:
        api = create_client(ApiAccess(server.target.port, server.credentials))
        assert api.run("default", "web", ["/agnhost", "--a=b c"]) == result
    query = "command=%2Fagnhost&command=--a%3Db+c&stdout=true&stderr=true"
    assert server.requests[0].path == f"/api/v1/namespaces/default/pods/web/exec?{query}"


def test_exec_times_out_with_the_output_so_far(tmp_path: Path) -> None:
    with client(tmp_path, Reaction(exec_response(b"\x01started\n")), scale=0.1) as api:
        assert api.run("default", "pod", ["sleep"]) == "timed out after 1 s: started"


@pytest.mark.parametrize("end", [b"", CLOSE])
def test_exec_without_a_status_is_not_a_success(tmp_path: Path, end: bytes) -> None:
    with client(tmp_path, Reaction(exec_response() + end, "close")) as api, pytest.raises(Unreachable):
        api.run("default", "pod", ["true"])


def test_exec_reports_why_the_command_did_not_start(tmp_path: Path) -> None:
    status = {"status": "Failure", "message": "no such file", "details": {"causes": [{"message": "no such file"}]}}
    reaction = Reaction(exec_response(status=status) + CLOSE)
    with client(tmp_path, reaction) as api, pytest.raises(CommandFailed, match="could not be run: no such file"):
        api.run("default", "pod", ["missing"])
