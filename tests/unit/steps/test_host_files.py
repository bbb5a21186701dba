"""The user's files on a host: nothing that was there before is lost, wherever a run is killed."""

import hashlib
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.artifacts.server import ArtifactServer
from kbootstrap.steps.file import File
from kbootstrap.steps.host_files import AcquiredFile, ReleasedFiles
from tests.support.deliveries import delivery, pushed
from tests.support.local_host import GROUP, USER, due, make, shell


def acquired(root: Path, name: str, content: bytes = b"ours") -> AcquiredFile:
    return AcquiredFile(File(PurePosixPath(root / name), content, 0o644, USER, GROUP), PurePosixPath(root / "state"))


def released(root: Path, *kept: str) -> ReleasedFiles:
    return ReleasedFiles(frozenset(str(root / name) for name in kept), PurePosixPath(root / "state"))


def test_a_new_file_gets_readable_parents_and_is_removed_alone(tmp_path: Path) -> None:
    for name in ("new/a", "new/a.b"):
        make(acquired(tmp_path, name), "umask 077\n")
        assert due(acquired(tmp_path, name)) is None
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o755
    make(released(tmp_path, "new/a.b"))
    assert [path.name for path in (tmp_path / "new").iterdir()] == ["a.b"]
    assert due(released(tmp_path, "new/a.b")) is None


@pytest.mark.parametrize("original", [b"theirs", b"ours"])
def test_the_original_is_restored_with_its_mode(tmp_path: Path, original: bytes) -> None:
    file = tmp_path / "conf"
    file.write_bytes(original)
    file.chmod(0o644 if original == b"ours" else 0o640)
    before = file.stat().st_mode
    make(acquired(tmp_path, "conf"))
    make(acquired(tmp_path, "conf", b"second version"))
    make(released(tmp_path))
    assert (file.read_bytes(), file.stat().st_mode) == (original, before)


def test_a_link_is_restored_and_its_target_untouched(tmp_path: Path) -> None:
    (tmp_path / "target").write_text("theirs")
    (tmp_path / "conf").symlink_to("target")
    make(acquired(tmp_path, "conf"))
    make(released(tmp_path))
    assert ((tmp_path / "conf").readlink(), (tmp_path / "target").read_text()) == (Path("target"), "theirs")


@pytest.mark.parametrize("command", ["cp", "sync", "base64", "mv", "rm"])
def test_a_run_that_dies_loses_nothing(tmp_path: Path, command: str) -> None:
    file = tmp_path / "conf"
    file.write_text("theirs")
    for step, wanted in ((acquired(tmp_path, "conf"), "ours"), (released(tmp_path), "theirs")):
        change = due(step)
        assert change is not None
        shell(f'{command}() {{ command {command} "$@"; exit 1; }}\n{change.script}', "-eu")
        if due(step):
            make(step)
        assert file.read_text() == wanted


def test_only_hidden_files_appear_beside_a_file_and_none_stays(tmp_path: Path) -> None:
    pods = tmp_path / "pods"
    for number in range(2):
        make(acquired(tmp_path, "pods/key", b"PRIVATE KEY-----%d" % number))
    make(AcquiredFile(delivery(pods / "large"), PurePosixPath(tmp_path / "state")), pushed(tmp_path / "incoming"))
    assert sorted(path.name for path in pods.glob("[!.]*")) == ["key", "large"]
    make(released(tmp_path))
    assert [path for path in pods.rglob("*") if path.is_file()] == []


@pytest.mark.parametrize("is_cached", [True, False])
def test_the_artifact_server_never_deletes_a_file_of_the_user(tmp_path: Path, is_cached: bool) -> None:
    (file := tmp_path / "tool").write_text("rebuilt during the run")
    artifact = Artifact(ArtifactRef("tool", "1"), hashlib.sha256(b"").hexdigest(), 0, file, is_cached=is_cached)
    with ArtifactServer([artifact], bind="127.0.0.1") as server:
        for _ in range(2):
            server.record_download(artifact, "127.0.0.1")
    assert file.exists() != is_cached
