"""Artifact delivery: from nearby web servers, with the local cache as the fallback."""

import hashlib
import re
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.engine.delivery import serve_artifacts
from tests.support.fakes import FakeConnection
from tests.support.local_host import shell

CONTENT = b"#!/bin/sh\necho tool\n"
SHA256 = hashlib.sha256(CONTENT).hexdigest()
UNREACHABLE = "http://127.0.0.1:9"


@pytest.fixture
def mirror(tmp_path: Path) -> Iterator[tuple[str, Path]]:
    """A web server and the location of its copies."""
    directory = tmp_path / "www/my files/sha256"
    directory.mkdir(parents=True)
    handler = partial(SimpleHTTPRequestHandler, directory=str(tmp_path / "www"))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/my%20files/", directory
        server.shutdown()


@pytest.mark.parametrize("copy", [CONTENT, b"damaged", None])
def test_missing_artifacts_come_from_the_local_cache(
    tmp_path: Path, mirror: tuple[str, Path], copy: bytes | None
) -> None:
    server, directory = mirror
    here = tmp_path / "tool"
    # Where the server has a valid copy, the local one is absent.
    if copy is not None:
        (directory / SHA256).write_bytes(copy)
    if copy != CONTENT:
        here.write_bytes(CONTENT)
    artifact = Artifact(ArtifactRef("tool", "1.0.0"), SHA256, len(CONTENT), here)
    host = FakeConnection()
    host.expect(re.compile(f"curl .* {UNREACHABLE}/.*"), exit_code=7)
    host.expect(re.compile("curl .*"))
    with serve_artifacts([artifact], {"cp1": "127.0.0.1"}, "http", [UNREACHABLE, server]) as deliver:
        result = shell(f"{deliver(host, [SHA256])}\nfetch {SHA256} {tmp_path}/fetched")
    assert result.ok, result.errors
    assert (tmp_path / "fetched").read_bytes() == CONTENT


def without_curl() -> FakeConnection:
    host = FakeConnection()
    host.expect(re.compile("curl .*"), exit_code=127)
    return host


@pytest.mark.parametrize("content", [CONTENT, b"damaged"])
def test_a_host_without_curl_gets_only_intact_artifacts(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "tool").write_bytes(content)
    artifact = Artifact(ArtifactRef("tool", "1.0.0"), SHA256, len(CONTENT), tmp_path / "tool")
    first, second = tmp_path / "first copy", tmp_path / "second"
    with serve_artifacts([artifact], {"cp1": "127.0.0.1"}, "http") as deliver:
        fetch = deliver(without_curl(), [SHA256])
        result = shell(f"curl() {{ exit 127; }}\n{fetch}\nfetch {SHA256} '{first}' {SHA256} {second}", "-eu")
    assert result.ok is (content == CONTENT), result.errors
    assert [file.read_bytes() for file in (first, second) if file.exists()] == ([CONTENT] * 2 if result.ok else [])


def test_a_host_uses_the_servers_once_it_has_curl(tmp_path: Path) -> None:
    artifact = Artifact(ArtifactRef("tool", "1.0.0"), SHA256, len(CONTENT), tmp_path / "tool")
    later = FakeConnection()
    later.expect(re.compile("curl .*"))
    with serve_artifacts([artifact], {"cp1": "127.0.0.1"}, "http", [UNREACHABLE]) as deliver:
        assert UNREACHABLE not in deliver(without_curl(), [SHA256])
        assert UNREACHABLE in deliver(later, [SHA256])
