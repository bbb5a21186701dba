"""The volume backup script with the real rclone and age: selection, hooks, locking and expiry."""

import fcntl
import json
import os
import shutil
import socket
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.agent.storage.silence import SILENT_SECONDS
from kbootstrap.backups.archives.errors import WrongKey
from kbootstrap.backups.volumes.index import parse_indexes
from kbootstrap.components.cluster import volume_backup
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.operations.backup.operations import prune_volumes
from tests.support.contracts.volume_world import UID, World, errors, pytestmark, world

__all__ = ["pytestmark", "world"]


def test_hooks_of_the_claims_running_pods_surround_the_copy(world: World) -> None:
    world.add_volume("data")
    world.add_pod("data", {"pre-hook": "echo 'pre' >>log", "post-hook": '["sh", "-c", "echo post >>log"]'})
    world.add_pod("data", {"pre-hook": "false"}, phase="Succeeded")
    world.add_pod("data", {"pre-hook": "false"}, namespace="other")
    world.add_pod("another", {"pre-hook": "false"})
    assert errors(world.back_up()) == {"data": ""}
    assert world.log == ["pre", "backup", "post"]
    assert (world.root / "execs").read_text() == "crictl pod0/db\n" * 2


@pytest.mark.parametrize(
    ("hooks", "error", "log"),
    [
        (
            {"pre-hook": r"printf 'no \033database' >&2; false"},
            "the pre hook of pod pod0 failed: no database",
            ["post"],
        ),
        ({"pre-hook": "exec sleep 9", "hook-timeout": "1"}, "the pre hook of pod pod0 failed: it timed out", ["post"]),
        ({"post-hook": "exit 7"}, "the post hook of pod pod0 failed: exit code 7", ["backup"]),
        ({"hook-timeout": "5m"}, "must be 1 to 600", []),
        ({"hook-timeout": "601"}, "must be 1 to 600", []),
        ({"hook-container": "--help"}, "names no container", []),
    ],
)
def test_a_bad_hook_fails_only_its_volume(world: World, hooks: dict[str, str], error: str, log: list[str]) -> None:
    world.add_volume("data")
    world.add_volume("other")
    world.add_pod("data", {"post-hook": "echo post >>log", **hooks})
    found = errors(world.back_up())
    assert error in found["data"]
    assert (found["other"], world.log) == ("", [*log, "backup"])
    metrics = (world.root / "volume-backup.prom").read_text()
    assert 'kbootstrap_volume_backup_ok{namespace="shop",claim="data"} 0' in metrics


def test_a_namespace_cannot_use_more_than_its_time_for_hooks(world: World) -> None:
    world.add_volume("data")
    for _ in range(2):
        world.add_pod("data", {"pre-hook": "sleep 1"})
    assert "have used up their 1 s" in errors(world.back_up(hook_budget=1))["data"]


@pytest.mark.parametrize(("signal", "error"), [("TERM", "it was stopped"), ("KILL", "it was killed")])
def test_post_hooks_run_after_an_interruption(world: World, signal: str, error: str) -> None:
    world.add_volume("data")
    world.add_pod("data", {"post-hook": "echo post >>log"})
    (world.root / "during-backup").write_text(f"kill -{signal} $(cat {world.root}/pid)")
    world.install()
    assert not world.run(f"echo $$ >{world.root}/pid; exec {volume_backup.SCRIPT} run").ok
    world.run(f"{volume_backup.SCRIPT} finish")
    assert (world.log, world.last_run().error) == (["backup", "post"], error)


def test_the_copy_cannot_follow_symbolic_links(world: World) -> None:
    (world.add_volume("data") / "link").symlink_to(world.root / "log")
    (world.root / "during-backup").write_text(f"readlink */link && cat */link 2>{world.root}/refusal")
    world.back_up()
    assert "Too many levels of symbolic links" in (world.root / "refusal").read_text()


@pytest.mark.parametrize(("reason", "is_complete"), [("no such file or directory", True), ("I/O error", False)])
def test_only_vanished_files_may_be_missing(world: World, reason: str, is_complete: bool) -> None:
    world.add_volume("data")
    (world.root / "during-backup").write_text(f"echo 'error: open x: {reason}' >&2; code=3")
    assert (not world.back_up().failures) == is_complete == bool(list(world.repositories.glob("*.json")))


def test_each_volume_has_one_host(world: World) -> None:
    world.add_volume("own").rmdir()
    world.add_volume("shared", node=None)
    world.add_volume("stranded", node="gone")
    world.add_volume("skipped", annotations={"kbootstrap.io/backup": "false"})
    world.add_volume("ephemeral", ownerReferences=[{"kind": "Pod"}])
    world.add_pod("shared", {"pre-hook": "true"})
    for name, ready in (("cp1", "Unknown"), ("cp2", "True"), ("cp3", "True")):
        world.add("Node", {"name": name}, status={"conditions": [{"type": "Ready", "status": ready}]})
    assert errors(world.back_up()) == {"own": f"{world.root}/volumes/pvc-own_shop_own is missing"}
    assert errors(world.back_up("cp2")) == {"shared": "", "stranded": "its node gone does not back up volumes"}
    assert errors(world.back_up("cp3")) == {}
    assert (world.root / "execs").read_text() == "kubectl --namespace=shop --container=db pod/pod0\n"


def test_a_refusal_of_the_api_is_not_an_empty_list(world: World) -> None:
    world.objects["Pod"] = None
    run = world.back_up()
    assert run.error == "the volumes cannot be listed: forbidden"


def test_only_this_clusters_old_and_unneeded_repositories_expire(world: World) -> None:
    world.add_volume("moved")
    world.add_volume("elsewhere", node="cp1")
    expired = [("deleted.0", 8, UID), ("moved.0", 8, "")]
    kept = [("moved.1", 1, UID), ("elsewhere.0", 8, UID), ("recent.0", 6, UID), ("offered.0", 41, UID)]
    kept += [("foreign.0", 8, "another"), ("unknown.0", 8, "")]
    for name, days, owner in (*expired, *kept):
        (directory := world.repositories / f"pvc-{name}00000000000").mkdir(parents=True)
        (directory / "config").touch()
        snapshot = {"id": os.urandom(32).hex(), "time": (datetime.now(UTC) - timedelta(days)).isoformat()}
        index = {"repository": directory.name, "cluster_uid": owner, "snapshots": [snapshot]}
        Path(f"{directory}.json").write_text(json.dumps(index))
    (world.repositories / "pvc-truncated.json").write_text("{")
    (world.repositories.parent / f"demo-{datetime.now(UTC) - timedelta(40):%Y%m%dT%H%M%SZ}-cp1.tar.age").touch()
    for host, (name, *_) in zip(("cp1", "w1"), expired, strict=True):
        world.install(host)
        for dry_run in (True, False):
            assert prune_volumes(world.operation(), dry_run=dry_run) == [("disk", f"volumes/pvc-{name}00000000000")]
    assert len(list(world.repositories.iterdir())) == 2 * len(kept) + 1


def test_a_removed_recipient_cannot_open_later_backups(world: World) -> None:
    world.add_volume("data")
    keys = {name: pyrage.x25519.Identity.generate() for name in ("first", "stolen", "new")}
    for name, key in keys.items():
        (world.root / name).write_text(str(key))
    for names in (["first"], ["first", "stolen"], ["first", "new"]):
        world.configure(recipients=[str(keys[name].to_public()) for name in names])
        world.back_up()
    files = sorted(world.repositories.glob("*.json"), key=lambda file: file.stat().st_mtime)
    [earlier, later], _ = parse_indexes("".join(file.read_text() for file in files))
    stolen = earlier.password(world.root / "stolen")
    assert earlier.password(world.root / "new") == stolen != later.password(world.root / "new")
    with pytest.raises(WrongKey):
        later.password(world.root / "stolen")


def test_a_claim_that_is_being_deleted_is_backed_up_with_a_warning(world: World) -> None:
    world.add_volume("data", deletionTimestamp="2026-01-01T00:00:00Z")
    [result] = world.back_up().volumes
    assert (world.log, result.error, "being deleted" in result.warning) == (["backup"], "", True)


def test_a_run_waits_for_another_with_a_deadline(world: World) -> None:
    (world.root / "state").mkdir()
    with (world.root / "state/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        world.install(lock_seconds=0)
        assert world.run(f"{volume_backup.SCRIPT} run").exit_code == 75
        threading.Timer(1, lock.close).start()
        assert not world.back_up().failures


def _damage_index(world: World) -> None:
    world.repositories.mkdir(parents=True)
    (world.repositories / "pvc-data.000000000000.json").write_text("{")


@pytest.mark.parametrize("damage", [lambda world: (world.root / "target").rmdir(), _damage_index])
def test_an_unreadable_target_does_not_mean_no_backup(world: World, damage: Callable[[World], None]) -> None:
    world.add_volume("data").rmdir()
    damage(world)
    with pytest.raises(CommandFailed, match="backup target disk"):
        world.plan()


def test_a_volume_without_a_backup_is_announced_and_created_empty(world: World) -> None:
    directory = world.add_volume("data", node="gone")
    directory.rmdir()
    world.add("PersistentVolume", {"name": "foreign"}, spec={"nfs": {}})
    for node in (None, "typo"):
        with pytest.raises(InvalidInput, match=node or "belongs on gone"):
            world.plan(node=node)
    [restore] = world.plan(node="w1")
    assert (
        restore.describe() == "Volume of claim shop/data: NO BACKUP (there is none at disk); it will be empty, on w1."
    )
    world.restore([restore])
    assert directory.stat().st_mode & 0o777 == 0o777


def test_a_node_reads_only_its_own_volumes_and_one_host_the_orphans(world: World) -> None:
    world.add_volume("own")
    world.add_volume("foreign", "w2")
    world.repositories.mkdir(parents=True)
    for volume in ("pvc-own", "pvc-foreign", "pvc-gone"):
        (world.repositories / f"{volume}.000000000000.json").write_text("{}")
    read = {}
    for host in ("w1", "cp1", "cp2"):
        shutil.rmtree(world.root / "state", ignore_errors=True)
        world.back_up(host)
        read[host] = {file.name.partition(".")[0] for file in world.root.glob("state/indexes/disk/*.json")}
    assert read == {"w1": {"pvc-own"}, "cp1": {"pvc-gone"}, "cp2": set()}


@pytest.mark.parametrize(("holder_backs_up", "code"), [(False, 1), (True, 75)])
def test_a_scheduled_run_that_gets_no_lock_fails_unless_the_holder_backs_up(world, holder_backs_up, code) -> None:
    world.back_up(lock_seconds=0)
    if holder_backs_up:
        (world.root / "state/running").touch()
    result = world.run(f"flock {world.root}/state/lock {world.root}/script run --scheduled")
    assert (result.exit_code, bool(world.last_run().error)) == (code, not holder_backs_up)


@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_missing_directory_fails_unless_its_claim_was_deleted_during_the_run(world: World, is_deleted) -> None:
    world.add_volume("data").rmdir()
    if is_deleted:
        world.deleted_after_listing.add("PersistentVolumeClaim")
    assert ["is missing" in error for error in world.back_up().failures] == [True] * (not is_deleted)


def test_a_silent_target_does_not_hold_up_another(world: World) -> None:
    world.add_volume("data")
    (world.root / "during-backup").write_text(f"date +%s >{world.root}/copied")
    with socket.create_server(("127.0.0.1", 0)) as server:  # the kernel accepts the connections
        options = {"provider": "Other", "endpoint": f"http://127.0.0.1:{server.getsockname()[1]}"}
        silent = {"type": "s3", "path": "backups/prod", "options": options}
        world.configure(targets={"vault": silent, "disk": {"type": "local", "path": f"{world.root}/target"}})
        began = time.time()
        [volume] = world.back_up().volumes
    assert "the target vault has sent nothing" in volume.error
    assert int((world.root / "copied").read_text()) - began < SILENT_SECONDS
