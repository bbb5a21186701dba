import hashlib
import http.client
import os
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.errors import ArtifactError


def artifact(directory: Path, content: bytes) -> Artifact:
    sha256 = hashlib.sha256(content).hexdigest()
    path = directory / sha256
    path.write_bytes(content)
    return Artifact(ArtifactRef("kubelet", "1.36.4"), sha256, len(content), path)


def request(port: int, path: str, method: str = "GET") -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    connection.request(method, path)
    response = connection.getresponse()
    body = response.read()
    connection.close()
    return response.status, body


def test_an_allowed_file_is_served_whole(tmp_path: Path) -> None:
    served = artifact(tmp_path, os.urandom(3_000_000))
    with ArtifactServer([served], bind="127.0.0.1") as artifact_server:
        status, body = request(artifact_server.port, f"/sha256/{served.sha256}")
        assert status == 200
        assert hashlib.sha256(body).hexdigest() == served.sha256
        assert request(artifact_server.port, f"/sha256/{served.sha256}", "HEAD") == (200, b"")


def test_other_paths_are_not_served(tmp_path: Path) -> None:
    served, hidden = artifact(tmp_path, b"served"), artifact(tmp_path, b"hidden")
    with ArtifactServer([served], bind="127.0.0.1") as artifact_server:
        for path in (
            "/",
            "/sha256",
            "/sha256/",
            f"/sha256/{hidden.sha256}",
            f"/sha256/{served.sha256}/",
            f"/sha256/../sha256/{served.sha256}",
            f"/sha256/{served.sha256}?a",
            f"/{served.sha256}",
            "/sha256/../../etc/passwd",
            "/etc/passwd",
        ):
            assert request(artifact_server.port, path)[0] == 404, path
        assert request(artifact_server.port, f"/sha256/{served.sha256}", "PUT")[0] == 501


def test_keep_alive_and_empty_files(tmp_path: Path) -> None:
    files = [artifact(tmp_path, b"one"), artifact(tmp_path, b"")]
    with ArtifactServer(files, bind="127.0.0.1") as artifact_server:
        connection = http.client.HTTPConnection("127.0.0.1", artifact_server.port, timeout=5)
        for file, content in zip(files, (b"one", b""), strict=True):
            connection.request("GET", f"/sha256/{file.sha256}")
            assert connection.getresponse().read() == content
        connection.close()


def test_a_damaged_file_is_removed_on_a_repeated_request(tmp_path: Path) -> None:
    served = artifact(tmp_path, b"content")
    served.path.write_bytes(b"c0ntent")
    path = f"/sha256/{served.sha256}"
    with ArtifactServer([served], bind="127.0.0.1") as artifact_server:
        assert request(artifact_server.port, path) == (200, b"c0ntent")
        assert request(artifact_server.port, path)[0] == 404
        assert not served.path.exists()


def test_an_intact_file_can_be_downloaded_again(tmp_path: Path) -> None:
    served = artifact(tmp_path, b"content")
    with ArtifactServer([served], bind="127.0.0.1") as artifact_server:
        for _ in range(3):
            assert request(artifact_server.port, f"/sha256/{served.sha256}") == (200, b"content")


def test_it_shuts_down_quickly_and_closes_its_port(tmp_path: Path, monkeypatch) -> None:
    polls, serve = [], ArtifactServer.serve_forever
    monkeypatch.setattr(ArtifactServer, "serve_forever", lambda self, poll: (polls.append(poll), serve(self, poll)))
    with ArtifactServer([artifact(tmp_path, b"content")], bind="127.0.0.1") as artifact_server:
        port = artifact_server.port
    with pytest.raises(ConnectionRefusedError):
        request(port, "/")
    assert max(polls) < 0.2


def test_a_port_in_use_is_reported() -> None:
    with (
        ArtifactServer([], bind="127.0.0.1") as artifact_server,
        pytest.raises(ArtifactError, match=r"cannot listen on 127\.0\.0\.1"),
        ArtifactServer([], bind="127.0.0.1", port=artifact_server.port),
    ):
        pass
