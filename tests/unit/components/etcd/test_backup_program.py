"""The `etcd-backup` job, run locally with shell fakes of etcd, age and rclone."""

import fcntl
import hashlib
import json
import os
import shutil
import signal
import subprocess
import time
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.agent.storage.recency import NO_QUORUM
from tests.support.backup_world import World, make_world

pytestmark = pytest.mark.long


@pytest.fixture
def world(tmp_path: Path) -> World:
    return make_world(tmp_path)


UID = "02e2cad7-be3b-42c2-ae44-0e16c65e0d90"


@pytest.mark.parametrize(("identity", "uid"), [(json.dumps({"id": UID}), UID), ('{"id": "?"}', ""), ("{", "")])
def test_a_backup_has_the_cluster_id_unless_that_is_damaged(world: World, identity: str, uid: str) -> None:
    (world.root / "identity.json").write_text(identity)
    assert ("identity.json is damaged, so nothing was pruned" in world.run("run")[2]) == (not uid)
    [backup] = world.backups(world.remote("offsite"))
    assert json.loads((world.directory / f"{backup}.json").read_text())["cluster_uid"] == uid


def test_a_backup_has_metadata(world: World) -> None:
    backup = world.made()
    assert world.backups() == world.backups(world.remote("offsite")) == world.backups(world.remote("vault")) == [backup]
    recorded = json.loads((world.directory / f"{backup}.json").read_text())
    assert recorded["cluster_id"] == f"{14841639068965178418:x}", "more than 53 bits"
    assert (recorded["revision"], recorded["keys"], recorded["etcd"]) == (42, 7, "3.6.16")
    assert recorded["hashkv"]["members"] == dict.fromkeys(("cp1", "cp2", "cp3"), 3628877040)
    assert recorded["file"]["bytes"] == (world.directory / f"{backup}.tar.age").stat().st_size
    assert set(recorded["files"]) == {"etcd.db", "keys.tar", "inventory.yml"}
    assert (world.directory / f"{backup}.json").read_text().count("\n") == 1
    assert world.last()["ok"] and world.last()["targets"]["vault"] == {"ok": True, "error": None}
    metrics = (world.root / "metrics/etcd-backup.prom").read_text()
    assert "kbootstrap_backup_last_run_ok 1\n" in metrics
    assert 'kbootstrap_backup_copy_ok{target="offsite"} 1\n' in metrics


def test_a_backup_needs_no_tar(world: World) -> None:
    """That of Ubuntu 26.04 fails like this in the unit's sandbox."""
    (world.root / "bin/tar").write_text("#!/bin/sh\necho 'Cannot open: Function not implemented' >&2; exit 2\n")
    (world.root / "bin/tar").chmod(0o755)
    plain = (world.directory / f"{world.made()}.tar.age").read_bytes().partition(b"\n")[2]
    subprocess.run(["tar", "--extract", f"--directory={world.root}/cp1"], input=plain, check=True)
    keys = subprocess.run(["tar", "-xOf", world.root / "cp1/keys.tar"], capture_output=True, check=True)
    assert ((world.root / "cp1/etcd.db").read_text(), keys.stdout) == ("a database\n", b"inventory.yml\n")


@pytest.mark.parametrize("broken", ["", "age", "rclone", "etcdctl", "etcdutl"])
def test_the_self_test_runs_every_program_and_leaves_nothing(world: World, broken: str) -> None:
    if broken:
        (world.root / "bin" / broken).write_text("#!/bin/sh\necho 'Function not implemented' >&2; exit 2\n")
    world.directory.mkdir()
    with (world.directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        code, _, errors = world.run("self-test")
    assert (code, "Function not implemented" in errors) == (bool(broken), bool(broken))
    assert [path.name for path in world.directory.iterdir()] == [".lock"]
    assert not [*world.root.glob("remote-*"), *world.root.glob("metrics/*")]


def test_retention_applies_to_every_location(world: World) -> None:
    made = [world.made() for _ in range(4)]
    for place in (None, world.remote("offsite"), world.remote("vault")):
        assert world.backups(place) == made[2:]


def test_the_last_rehearsed_backup_is_kept(world: World) -> None:
    rehearsed = world.made()
    assert world.run("note", rehearsed, "rehearsed", stdin='{"ok": true}')[0] == 0
    made = [world.made() for _ in range(3)]
    for place in (None, world.remote("offsite")):
        assert world.backups(place) == [rehearsed, *made[1:]]


@pytest.mark.parametrize(
    "fault",
    ["dial tcp: connection refused", "NoSuchBucket: The specified bucket does not exist", "Forbidden: Forbidden"],
)
def test_a_failed_target_is_reported_and_keeps_its_backups(world: World, fault: str) -> None:
    before = world.made()
    broken = world.fault("fault-offsite", fault)
    code, _, errors = world.run("run")
    assert code == 1
    assert "offsite: cannot be written" in errors
    assert fault in errors
    assert ("the credentials are refused" in errors) == ("Forbidden" in fault)
    assert not world.last()["ok"]
    assert world.last()["targets"]["vault"]["ok"], "the other target has its copy"
    assert (world.metrics()['copy_ok{target="offsite"}'], world.metrics()['copy_ok{target="vault"}']) == (0, 1)
    broken.unlink()
    assert world.backups(world.remote("offsite")) == [before]
    assert len(world.backups()) == len(world.backups(world.remote("vault"))) == 2


def test_an_upload_is_verified_by_reading_it_back(world: World) -> None:
    world.fault("flips")
    code, _, errors = world.run("run")
    assert code == 1
    assert "differs from the original" in errors
    assert not list(world.remote("offsite").glob("*.json"))


@pytest.mark.parametrize(
    ("fault", "recorded"),
    [
        ("cp1/down", "the etcd member of cp1 does not respond: Error: context deadline exceeded"),
        ("full", "the snapshot could not be taken: Error: no space left on device"),
        ("corrupt", "the snapshot is invalid: Error: snapshot file integrity check failed"),
    ],
)
def test_a_failed_run_changes_no_backup(world: World, fault: str, recorded: str) -> None:
    before = world.made()
    world.fault(fault)
    code, _, errors = world.run("run")
    assert code == 1
    assert recorded in errors
    assert world.last()["error"] == recorded
    assert "kbootstrap_backup_last_run_ok 0\n" in (world.root / "metrics/etcd-backup.prom").read_text()
    assert world.backups() == world.backups(world.remote("offsite")) == [before]


def test_a_full_disk_is_reported_before_writing(world: World) -> None:
    world.configure(spare=1 << 60)
    code, _, errors = world.run("run")
    assert code == 1
    assert "MiB free, and a backup needs" in errors
    assert world.backups() == []


def test_another_member_being_down_is_only_reported(world: World) -> None:
    world.fault("cp3/down")
    code, out, errors = world.run("run")
    assert code == 0
    assert "the etcd member of cp3 does not respond: Error: context deadline exceeded" in errors
    recorded = json.loads((world.directory / f"{out.splitlines()[-1]}.json").read_text())
    assert set(recorded["hashkv"]["members"]) == {"cp1", "cp2"}


def test_a_member_that_differs_from_the_others_is_not_backed_up(world: World) -> None:
    before = world.made()
    world.fault("cp1/hash", "1")
    code, _, errors = world.run("run")
    assert code == 1
    assert "the etcd member of cp1 differs from the other members" in errors
    assert world.backups() == [before]


def test_another_member_with_a_different_hash_is_reported(world: World) -> None:
    world.fault("cp2/hash", "1")
    code, _, errors = world.run("run")
    assert code == 0
    assert "the keys of cp2 at revision 42 have the hash 1" in errors


def test_a_snapshot_that_outlasts_compaction_is_valid(world: World) -> None:
    world.fault("compacted")
    backup = world.made()
    recorded = json.loads((world.directory / f"{backup}.json").read_text())
    assert (recorded["revision"], recorded["hashkv"]["revision"]) == (42, 99)
    assert set(recorded["hashkv"]["members"]) == {"cp1", "cp2", "cp3"}
    (world.root / "cp1/hash").write_text("1")
    assert "it may be corrupt" in world.run("run")[2], "the members are compared all the same"


def test_a_member_with_another_compaction_is_not_compared(world: World) -> None:
    for member in ("cp2", "cp3"):
        (world.root / member / "hash").write_text("1")
        (world.root / member / "compaction").write_text("8")
    code, _, errors = world.run("run")
    assert code == 0
    assert "the etcd member of cp2 was compacted meanwhile: its hash cannot be compared" in errors
    assert "corrupt" not in errors


def test_a_run_waits_for_another(world: World) -> None:
    world.directory.mkdir()
    with (world.directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        run = world.start("run")
        assert (run.stdout.readline(), world.backups()) == ("begin wait\n", [])
    run.communicate(timeout=30)
    assert (run.returncode, len(world.backups())) == (0, 1)


def test_the_wait_has_a_deadline(world: World) -> None:
    world.configure(wait_seconds=1)
    slow = world.fault("slow")
    first = world.start("run")
    _until((world.directory / ".running").exists)
    code, _, errors = world.run("run")
    assert code == BUSY_EXIT_CODE
    assert "another etcd-backup is running on cp1" in errors
    assert not (world.directory / "last.json").exists(), "it is for the first to say how it went"
    slow.unlink()
    _end(first, signal.SIGTERM)
    assert world.last()["error"] == "it was stopped"
    assert world.backups() == []
    world.made()


@pytest.mark.parametrize(("holder", "code"), [("verify", 1), ("refresh", 1), ("run", BUSY_EXIT_CODE)])
def test_a_scheduled_run_that_gets_no_lock_fails_unless_the_holder_backs_up(world: World, holder, code) -> None:
    world.made()
    world.configure(wait_seconds=0)
    with (world.directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        print(f"{holder}, process 1", file=lock, flush=True)
        assert world.run("run")[0] == BUSY_EXIT_CODE
        assert world.run("run", "unattended")[0] == code
    assert world.last()["ok"] == world.metrics()["last_run_ok"] == (holder == "run")


def test_a_member_without_quorum_is_backed_up_once_and_reported(world: World) -> None:
    good = world.made()
    world.configure(keep={"last": 1}, upload="one")
    world.fault("no-quorum")
    world.fault("cp1/leader", "0")
    for arguments in (["unattended"], []):
        run = world.start("run", *arguments)
        assert f"{NO_QUORUM}, and nothing was pruned" in "".join(run.communicate(timeout=60))
        assert (run.returncode, world.last()["ok"], world.metrics()["last_run_ok"]) == (1, False, 0)
    assert world.backups() == world.backups(world.remote("offsite")) == [good, world.last()["id"]]


def test_a_killed_run_is_recorded_and_cleaned_up(world: World) -> None:
    slow = world.fault("slow")
    run = world.start("run")
    _until(lambda: list(world.directory.glob(".running")))
    _end(run, signal.SIGKILL)
    slow.unlink()
    code, _, errors = world.run("failed", MONITOR_SERVICE_RESULT="timeout")
    assert code == 0
    assert "it was killed (timeout)" in errors
    assert world.last()["error"] == "it was killed (timeout)"
    assert world.backups() == []


def _until(reached: Any) -> None:
    deadline = time.monotonic() + 30
    while not reached():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def _end(process: subprocess.Popen[str], how: signal.Signals) -> None:
    os.killpg(process.pid, how)
    process.communicate(timeout=30)


def test_leftovers_of_killed_runs_are_deleted(world: World) -> None:
    before = world.made()
    left = before.replace("demo-2", "demo-1")
    (world.directory / f"{left}.tar.age").write_text("half")
    (world.remote("offsite") / f"{left}.tar.age.1f3c.partial").write_text("half")
    (world.remote("offsite") / f"{left}.tar.age").write_text("without its json, and old")
    (world.remote("offsite") / f".new.{left.replace('-cp1', '-cp2')}.tar.age").write_text("another host's")
    backup = world.made()
    assert world.backups() == [before, backup]
    assert {path.name for path in world.remote("offsite").iterdir() if left[:7] in path.name} == {
        f".new.{left.replace('-cp1', '-cp2')}.tar.age"
    }


def test_a_clock_that_was_set_back(world: World) -> None:
    backup = world.made()
    future = backup.replace("demo-2", "demo-3")
    for suffix in (".json", ".tar.age"):
        content = (world.directory / f"{backup}{suffix}").read_bytes()
        (world.directory / f"{future}{suffix}").write_bytes(content.replace(backup.encode(), future.encode()))
    code, _, errors = world.run("run")
    assert code == 1
    assert f"the clock was set back: {future} is newer" in errors
    world.configure(spare=1 << 60)
    for command in (["run"], ["prune", "all"]):
        assert "the clock was set back" in world.run(*command)[2]
    assert len(world.backups()) == 3


def test_only_the_leader_uploads_if_so_configured(world: World) -> None:
    world.configure(upload="one")
    (world.root / "cp1/leader").write_text("1")
    world.made()
    assert not world.remote("offsite").exists()
    (world.root / "cp1/leader").write_text("10276657743932975437")
    backup = world.made()
    assert world.backups(world.remote("offsite")) == [backup]


def test_a_damaged_copy_is_detected_marked_and_not_counted(world: World) -> None:
    backup = world.made()
    copy = world.remote("offsite") / f"{backup}.tar.age"
    copy.write_bytes(copy.read_bytes()[:-1] + b"x")
    code, out, _ = world.run("verify", "all")
    assert code == 1
    assert f"ok local {backup}" in out
    assert f"damaged offsite {backup} the digest of its file is" in out
    assert json.loads((world.remote("offsite") / f"{backup}.verified.json").read_text())["ok"] is False
    assert world.run("fetch", backup, "offsite")[0] == 1
    newer = [world.made(), world.made()]
    assert world.backups(world.remote("offsite")) == newer, "it went as soon as two newer good ones were there"


def test_a_deleted_directory_is_reported_until_the_next_backup(world: World) -> None:
    assert world.run("verify", "all")[0] == 0, "before the first backup there is none"
    world.made()
    shutil.rmtree(world.remote("offsite"))
    code, out, errors = world.run("verify", "all")
    assert code == 1
    assert "offsite cannot be read: its backup directory is gone" in errors
    assert not list((world.directory / ".targets/offsite").glob("*.json")), "nobody counts on them any more"
    assert "ok vault" in out
    world.made()
    assert world.run("verify", "all")[0] == 0


def test_fetch_restores_a_lost_local_backup(world: World) -> None:
    backup = world.made()
    for path in world.directory.glob("demo-*"):
        path.unlink()
    limits = world.root / "limits"
    assert set(limits.read_text().split()) == {"40M"}
    limits.write_text("")
    assert world.run("fetch", backup, "vault")[0] == 0
    assert set(limits.read_text().split()) == {"off"}, "a restore is in a hurry"
    assert world.backups() == [backup]
    assert world.run("verify", "local", backup)[1] == f"ok local {backup}\n"


def test_prune_has_a_dry_run(world: World) -> None:
    made = [world.made(), world.made()]
    world.configure(keep={"last": 1})
    code, out, _ = world.run("prune", "all", "plan")
    assert code == 0
    assert sorted(out.splitlines()) == [f"{place} {made[0]}" for place in ("local", "offsite", "vault")]
    assert world.backups() == made
    assert world.run("prune", "all")[0] == 0
    assert world.backups() == world.backups(world.remote("vault")) == made[1:]


@pytest.mark.parametrize(
    "arguments", [(), ("run", "x"), ("verify", "nowhere"), ("fetch", "../x", "vault"), ("note", "x", "rehearsed")]
)
def test_invalid_arguments_are_refused(world: World, arguments: tuple[str, ...]) -> None:
    assert world.run(*arguments)[0] in (1, 64)
    assert not world.directory.exists()


def test_a_directory_that_cannot_be_written_shows_in_the_metrics(world: World) -> None:
    world.directory.touch()
    code, _, errors = world.run("run")
    assert code == 1
    assert f"{world.directory} cannot be created" in errors
    assert world.metrics()["last_run_ok"] == 0


def test_a_full_disk_does_not_empty_the_last_outcome(world: World) -> None:
    backup = world.made()
    (world.directory / "last.json.new").symlink_to("/dev/full")
    world.fault("full")
    assert "could not be recorded" in world.run("run")[2]
    assert not (world.directory / "last.json").is_symlink()
    assert world.last()["id"] == backup
    assert world.metrics()["last_run_ok"] == 0


def test_metrics_that_cannot_be_written_are_removed(world: World) -> None:
    world.made()
    (world.root / "metrics/etcd-backup.prom.new").symlink_to("/dev/full")
    assert "the metrics could not be written" in world.run("run")[2]
    assert list((world.root / "metrics").iterdir()) == []


def test_a_backup_that_cannot_be_pruned_fails_the_run(world: World) -> None:
    (world.directory / f"{world.made()}.directory").mkdir()
    world.made()
    code, _, errors = world.run("run")
    assert code == 1
    assert f"{world.directory} cannot be pruned" in errors


def test_a_failed_transfer_does_not_mark_a_copy_as_damaged(world: World) -> None:
    backup = world.made()
    world.fault("resets")
    code, out, errors = world.run("verify", "offsite")
    assert (code, out) == (1, "")
    assert f"{backup} could not be verified: connection reset by peer" in errors


def _with_keys(world: World) -> None:
    key = world.fault("ca.key", "key")
    world.fault("keys.sha256", f"{hashlib.sha256(b'key').hexdigest()}  {key}\n")
    for name in ("encryption.yaml", "running.yaml"):
        world.fault(name, "- name: key1\n")
    world.fault("secrets", "k8s:enc:secretbox:v1:key1:data\n")


@pytest.mark.parametrize(
    ("file", "content", "problem"),
    [
        ("ca.key", "garbled", "ca.key is missing or was changed"),
        ("encryption.yaml", "", "encryption.yaml is missing or empty"),
        ("encryption.yaml", "- name: key1 {", "encryption.yaml differs from the running apiserver's configuration"),
        ("secrets", "k8s:enc:aescbc:v1:key:data\n", "Secrets are encrypted with the key key, which"),
    ],
)
def test_a_backup_with_unusable_keys_is_kept_and_fails(world: World, file: str, content: str, problem: str) -> None:
    _with_keys(world)
    good = world.made()
    world.configure(keep={"last": 1})
    world.fault(file, content)
    code, _, errors = world.run("run")
    assert code == 1
    assert problem in errors
    assert world.backups()[:-1] == [good]
    made = json.loads((world.directory / f"{good}.json").read_text())["made"]
    assert world.metrics()["last_good_timestamp_seconds"] == datetime.fromisoformat(made).timestamp()


def test_a_retired_key_in_old_revisions_does_not_matter(world: World) -> None:
    _with_keys(world)
    world.fault("history", "\0k8s:enc:secretbox:v1:retired:data")
    world.made()
