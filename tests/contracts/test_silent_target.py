"""A target that accepts connections and sends nothing, with the real rclone. The minute is shortened."""

import os
import shutil
import socket
import time
from threading import Event

import pytest

from kbootstrap.agent.backup.locations import Target
from kbootstrap.agent.backup.run import BackupRun
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.storage import rclone, silence
from kbootstrap.agent.system import Failure
from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.errors import CommandFailed
from tests.support.contracts.backups import backed_up
from tests.support.contracts.bucket import Handler, bucket_server

pytestmark = pytest.mark.skipif(shutil.which("rclone") is None, reason="rclone is not installed")
SILENT = "the target vault has sent nothing"


@pytest.fixture(autouse=True)
def impatient(monkeypatch, tmp_path):
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("WORLD", str(tmp_path))
    monkeypatch.setattr(silence, "SILENT_SECONDS", 6)
    monkeypatch.setattr(silence, "PAUSE_SECONDS", 0.5)
    monkeypatch.setattr(rclone, "_HEAD_START_SECONDS", 0)


@pytest.fixture
def silent():
    with socket.create_server(("127.0.0.1", 0)) as server:  # the kernel accepts the connections
        options = {"provider": "Other", "endpoint": f"http://127.0.0.1:{server.getsockname()[1]}"}
        yield {"type": "s3", "path": "backups/prod", "options": options}


def test_the_other_target_gets_its_copy_first_and_the_silent_one_is_named(tmp_path, silent, capfd):
    world = backed_up(tmp_path, silent, disk={"type": "local", "path": f"{tmp_path}/disk"})
    world.directory.mkdir()
    with pytest.raises(Failure, match=f"vault: cannot be written: {SILENT}"):
        BackupRun(Source(world.program), tmp_path / "work").back_up(unattended=False)
    assert [line for line in capfd.readouterr().out.split() if "copy-" in line] == ["copy-disk", "copy-vault"]
    assert world.backups(tmp_path / "disk/demo") == world.backups()
    assert {name: copy["ok"] for name, copy in world.last()["targets"].items()} == {"disk": True, "vault": False}


@pytest.mark.long
@pytest.mark.parametrize("stalls", [True, False])
def test_a_long_upload_is_ended_only_if_the_whole_target_is_silent(tmp_path, monkeypatch, stalls):
    stalled, ended = Event(), Event()

    def respond(handler):
        if handler.command == "PUT":
            stalled.set()
            time.sleep(8)
        if stalls and stalled.is_set():
            ended.wait()
        else:
            Handler.respond(handler)

    for method in ("GET", "HEAD", "PUT"):
        monkeypatch.setattr(Handler, f"do_{method}", respond)
    with bucket_server() as bucket:
        target = Target(backed_up(tmp_path, bucket.target()).program, "vault", tmp_path / "work")
        try:
            target.rclone.write("copyto", tmp_path / "recipients", f"{target.path}/file")
        except Failure as error:
            assert SILENT in str(error)
        finally:
            ended.set()
        assert (target.rclone.is_silent, bool(bucket.objects)) == (stalls, not stalls)


@pytest.mark.long
def test_this_machine_waits_for_a_silent_target_only_once(tmp_path, silent):
    backed_up(tmp_path, silent)
    target = TargetDirectory("vault", "vault:backups/prod/demo", tmp_path / "rclone.conf")
    with pytest.raises(CommandFailed, match=SILENT):
        target.records()
    (tmp_path / "bin/rclone").unlink(missing_ok=True)
    (tmp_path / "bin/rclone").symlink_to("/bin/true")
    with pytest.raises(CommandFailed, match=SILENT):
        target.of_cluster("former").names()
