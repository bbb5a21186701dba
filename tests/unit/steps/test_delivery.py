"""Artifacts on a host: verified, recorded, and redelivered if modified."""

import hashlib
from pathlib import Path

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.engine.script import fetch_over_http
from tests.support.deliveries import CONTENT, SHA256, delivery, pushed
from tests.support.golden.bare import bare
from tests.support.local_host import due, make, shell


def test_a_delivered_file_is_intact_executable_and_converged(tmp_path: Path) -> None:
    tool = tmp_path / "opt" / "1.0.0" / "tool"
    change = make(delivery(tool), pushed(tmp_path / "incoming"))
    assert change.artifact_digests == (SHA256,)
    assert tool.read_bytes() == CONTENT
    assert tool.stat().st_mode & 0o777 == 0o755
    assert due(delivery(tool)) is None


def test_a_plan_delivers_a_file_once(tmp_path: Path) -> None:
    step = delivery(tmp_path / "tool")
    assert step.diff(bare([step]), set()) is not None
    assert step.diff(bare([step]), {step.path}) is None


def test_a_damaged_artifact_never_gets_its_final_name(tmp_path: Path) -> None:
    tool = tmp_path / "tool"
    make(delivery(tool), pushed(tmp_path / "incoming", b"garbage"), expect=lambda result: not result.ok)
    assert not tool.exists()


def test_a_file_that_was_removed_or_touched_is_delivered_again(tmp_path: Path) -> None:
    tool = tmp_path / "tool"
    make(delivery(tool), pushed(tmp_path / "incoming"))
    with tool.open("ab") as file:
        file.write(b"x")
    assert due(delivery(tool)) is not None
    make(delivery(tool), pushed(tmp_path / "incoming"))
    tool.chmod(0o666)
    make(delivery(tool), pushed(tmp_path / "incoming"))
    assert tool.stat().st_mode & 0o777 == 0o755
    tool.unlink()
    assert due(delivery(tool)) is not None


def test_an_unreachable_artifact_server_is_reported(tmp_path: Path) -> None:
    fetch = fetch_over_http("http://127.0.0.1:9/sha256")
    result = shell(f"{fetch}\nfetch {SHA256} {tmp_path / 'tool'}")
    assert not result.ok
    assert "did not arrive whole from http://127.0.0.1:9" in result.errors


def test_many_files_are_fetched_at_once(tmp_path: Path) -> None:
    """One curl fetches them all: a process for each of a hundred packages took longer than the transfer."""
    files = {hashlib.sha256(text).hexdigest(): text for text in (b"a", b"b", b"c")}
    artifacts = []
    for digest, text in files.items():
        (tmp_path / digest).write_bytes(text)
        artifacts.append(Artifact(ArtifactRef(text.decode(), "1"), digest, 1, tmp_path / digest))
    wanted = " ".join(f"{digest} '{tmp_path}/got {digest}'" for digest in files)
    with ArtifactServer(artifacts, bind="127.0.0.1") as artifact_server:
        fetch = fetch_over_http(f"http://127.0.0.1:{artifact_server.port}/sha256")
        assert (result := shell(f"{fetch}\nfetch {wanted}")).ok, result.errors
        assert {(tmp_path / f"got {digest}").read_bytes() for digest in files} == set(files.values())
        (tmp_path / list(files)[1]).write_bytes(b"x")
        assert not shell(f"{fetch}\nfetch {wanted}").ok
    assert not list(tmp_path.glob("got*"))
