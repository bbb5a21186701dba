"""`etcd-backup` with the real rclone: lost mounts, incomplete listings, truncated uploads and old targets."""

import json
import os
import shutil
import subprocess

import pytest

from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.backup.upload import upload_changes
from kbootstrap.agent.files import digest
from kbootstrap.agent.storage import mounts
from kbootstrap.agent.system import Failure
from kbootstrap.facts.installed.changes import HostChanges, parse_segment
from tests.support.backup_history import OWN, STEPS, History
from tests.support.contracts.backups import backed_up
from tests.support.contracts.bucket import bucket_server

pytestmark = pytest.mark.skipif(shutil.which("rclone") is None, reason="rclone is not installed")


@pytest.fixture
def bucket(monkeypatch):
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    with bucket_server() as server:
        yield server


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_nothing_is_written_beneath_a_lost_mount(tmp_path):
    (disk := tmp_path / "my disk").mkdir()
    backed_up(tmp_path, {"type": "local", "path": f"{disk}/new"})
    steps = (
        'mount -t tmpfs one "$1" && ./etcd-backup mounts record && umount "$1"',
        '! ./etcd-backup run && ! ./etcd-backup verify all && ./etcd-backup mounts && [ -z "$(ls "$1")" ]',
        'mount -t tmpfs other "$1" && ./etcd-backup run && ls "$1"/new/demo/*.tar.age && umount "$1"',
        'rm .mounts/vault && ./etcd-backup run && ls "$1"/new/demo/*.tar.age',
    )
    environment = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "WORLD": str(tmp_path)}
    command = ["unshare", "--mount", "sh", "-c", " && ".join(steps), "sh", disk]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert f"vault {disk} is not mounted (if it is to stay so, remove {tmp_path}/.mounts/vault)" in done.stdout


@pytest.mark.parametrize("name", ["a b", "link"])
@pytest.mark.parametrize(("line", "fails"), [("{} nfs nofail", True), ("{} none bind", False), ("{}2 nfs rw", False)])
def test_fstab_names_a_mount_that_was_never_seen(tmp_path, monkeypatch, line, fails, name):
    (tmp_path / "link").symlink_to("a b")
    (tmp_path / "fstab").write_text(f"# comment\n\nserver:/ {line.format(tmp_path)}".replace(" nfs", "/a\\040b nfs"))
    monkeypatch.setattr(mounts, "FSTAB", str(tmp_path / "fstab"))
    mount = mounts.Mount(directory=f"{tmp_path}/{name}/backups", record=f"{tmp_path}/record")
    if fails:
        with pytest.raises(Failure, match=r"/a b is not mounted \(.*fstab has it\)"):
            mounts.require_mounted(mount, 60)
    else:
        mounts.require_mounted(mount, 60)
    assert (tmp_path / "record").read_text().startswith(mount["directory"]), "or `up` would repeat its step"


def test_a_directory_that_hangs_is_named_after_a_deadline(tmp_path, monkeypatch):
    (tmp_path / "stat").write_text("#!/bin/sh\nexec sleep 600\n")
    (tmp_path / "stat").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with pytest.raises(Failure, match="/mnt/nas cannot be read: it timed out"):
        mounts.require_mounted(mounts.Mount(directory="/mnt/nas", record=f"{tmp_path}/record"), 0.1)


@pytest.mark.parametrize("suffix", [".json", ".tar.age", ".rehearsed.json"])
def test_a_file_that_a_listing_omits_is_requested_by_its_name(tmp_path, bucket, suffix):
    world, history = backed_up(tmp_path, bucket.target()), History(tmp_path / "there", uid="")
    rehearsed, expired, *_ = (history.snapshot(step) for step in (1, 2, 3, 4))
    (history.directory / f"{rehearsed}.rehearsed.json").write_text('{"ok": true}')
    bucket.add({f"prod/demo/{file.name}": file.read_bytes() for file in history.directory.glob("demo-*")})
    bucket.omitted, before = {f"prod/demo/{rehearsed}{suffix}"}, {*bucket.objects}
    assert world.run("prune", "vault")[::2] == (0, f"etcd-backup: vault: deleting what has expired: {expired}\n")
    assert before - bucket.objects.keys() == {f"prod/demo/{expired}{end}" for end in (".json", ".tar.age")}


def test_only_the_recent_changes_at_an_append_only_target_are_listed(tmp_path, bucket):
    world, history = backed_up(tmp_path, bucket.target(append_only=True)), History(tmp_path / "there")
    (tmp_path / "identity.json").write_text(json.dumps({"id": OWN}))
    names = (history.segment(step, step + 1).replace("0" * 16, digest([b"whole"])[:16]) for step in range(STEPS - 1))
    segments = [*map(parse_segment, names)]
    history.snapshot(STEPS - 10.5)
    bucket.add({f"prod/demo/{file.name}": file.read_bytes() for file in history.directory.glob("demo-*")})
    bucket.add({f"prod/demo/changes/{segment.path}": b"whole" for segment in segments})
    bucket.add({f"prod/demo/changes/{segment.path}": b"wh" for segment in segments[-2:]})
    assert world.configure(changes_hours=2).run("refresh")[0] == 0
    [chain] = HostChanges("").value(world.run("show-changes")[1].encode()).chains["vault"]
    assert history.revision(STEPS - 16) <= chain.after <= history.revision(STEPS - 13)
    assert chain.last == segments[-3].last, "the last two are truncated"
    assert bucket.requests["LIST"] < 25


def test_a_truncated_segment_is_marked_and_a_snapshot_closes_the_gap(tmp_path, monkeypatch):
    world = backed_up(tmp_path, {"type": "local", "path": str(tmp_path / "disk"), "append_only": True})
    monkeypatch.setenv("PATH", world.environment["PATH"])
    history, state, there = History(world.directory), State(world.program), tmp_path / "disk/demo/changes"
    state.directory.mkdir()
    state.set("based.vault", "a stamp")
    complete, truncated, waiting = paths = [parse_segment(history.segment(step, step + 1)).path for step in (1, 2, 3)]
    queued = {world.directory / "changes/.queues/vault" / path: "whole" for path in paths}
    for file, text in {**queued, there / complete: "whole", there / truncated: "wh"}.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    for _ in range(2):
        upload_changes(Source(world.program), "vault")
    assert {*there.glob("*/*")} == {there / path for path in (complete, truncated, f"{truncated}.damaged", waiting)}
    assert not any(file.exists() for file in queued)
    assert (state.has("based.vault"), state.has("error.vault"), "interrupted" in state.get("gap")) == (0, 0, 1)
