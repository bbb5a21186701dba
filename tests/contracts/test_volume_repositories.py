"""Volumes with the real restic: restores, damage, replaced keys, earlier releases and append-only targets."""

import json
import os
import shutil
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.backups.archives.errors import WrongKey
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.volumes import rehearsal
from kbootstrap.backups.volumes.checks import verify_volumes
from kbootstrap.components.cluster import volume_backup
from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.events import ignore
from kbootstrap.operations.backup.operations import prune_volumes
from kbootstrap.operations.restore.claims import volume_stage
from tests.support.contracts.seaweed import seaweed_server
from tests.support.contracts.volume_world import UID, World, errors, pytestmark, world
from tests.support.debian_programs import unpacked
from tests.support.e2e.releases import released_template
from tests.support.forks import fork

__all__ = ["pytestmark", "world"]


def test_a_volume_comes_back_with_only_the_age_key(world: World) -> None:
    world.use_restic()
    directory = world.add_volume("data")
    (directory / "link").symlink_to(world.root / "key")
    (directory / "table").write_text("first")
    (directory / "sparse").write_text("header")
    os.truncate(directory / "sparse", 20 * 2**20)
    os.chown(directory, 999, 998)
    directory.chmod(0o2770)
    assert errors(world.back_up()) == {"data": ""}
    between = datetime.now(UTC)
    [repository] = (path for path in world.repositories.iterdir() if path.is_dir())
    restic = (
        f"restic --no-cache -r {repository} -p {world.root}/state/volumes/pvc-data/password.{repository.suffix[1:]}"
    )
    world.run(f"{restic} backup --stdin-from-command -- sh -c 'kill -KILL $PPID'")
    assert list((repository / "locks").iterdir()), "the killed restic has left its lock"
    (directory / "table").write_text("second")
    assert errors(world.back_up()) == {"data": ""}
    assert len(list((repository / "snapshots").iterdir())) == 1

    [kept] = world.plan()
    assert "keeps its current data" in kept.describe()
    shutil.rmtree(directory)
    shutil.rmtree(world.root / "state")
    assert "LATER than requested" in world.plan(between)[0].describe()
    (world.root / "other").write_text(str(pyrage.x25519.Identity.generate()))
    with pytest.raises(WrongKey):
        world.plan(key="other")
    [moved] = plan = world.plan(node="cp1")
    assert moved.backup is not None
    assert datetime.fromisoformat(world.last_run().volumes[0].since) == moved.backup.time
    assert "taken on w1, from disk to cp1" in moved.describe()
    assert "live copy" not in moved.describe()
    assert "w1" not in json.dumps(moved.persistent_volume["spec"]["nodeAffinity"])

    (repository / "config").rename(world.root / "config")
    with pytest.raises(CommandFailed, match="shop/data was not restored"):
        world.restore(plan)
    assert list(directory.parent.iterdir()) == []
    (world.root / "config").rename(repository / "config")
    (directory.parent / ".restoring-pvc-data/half").mkdir(parents=True)
    world.restore(plan)
    assert list(directory.parent.iterdir()) == [directory]
    assert (directory / "table").read_text() == "second"
    assert (directory / "sparse").stat().st_blocks * 512 < 2 * 2**20 < (directory / "sparse").stat().st_size
    assert (directory / "link").readlink() == world.root / "key"
    assert (directory.stat().st_uid, directory.stat().st_gid, directory.stat().st_mode & 0o7777) == (999, 998, 0o2770)
    with pytest.raises(CommandFailed) as refused:
        world.restore(plan)
    assert "is not overwritten" in str(refused.value.output)


def use_remote_target(world: World) -> None:
    """Make the target one that this machine reads too."""
    world.configure(targets={"disk": {"type": "alias", "path": "target", "options": {"remote": str(world.root)}}})


def rehearse(world: World, key: str = "key") -> list[str]:
    claims = [
        {**claim, "spec": {"volumeName": f"pvc-{claim['metadata']['name']}"}}
        for claim in world.objects["PersistentVolumeClaim"]
    ]
    volumes = rehearsal.claimed_volumes(world.objects["PersistentVolume"], claims)
    proofs = rehearsal.rehearse_volumes(
        world.cluster, volumes, datetime.now(UTC), BackupSelection(world.root / key), ignore
    )
    return [proof.state for proof in proofs]


def test_a_rehearsal_reads_a_local_target_on_the_node(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    reached = [{"w1": world}, {}]
    monkeypatch.setattr(rehearsal, "connect_reachable", lambda *_: nullcontext(reached))
    world.use_restic()
    (world.add_volume("data") / "table").write_bytes(os.urandom(100_000))
    world.back_up()
    world.add_volume("new")
    assert rehearse(world) == ["proven", "missing"]
    max(world.repositories.glob("*/data/*/*"), key=lambda path: path.stat().st_size).write_bytes(bytes(200_000))
    assert rehearse(world) == ["damaged", "missing"]
    reached[:] = {}, {"w1": Unreachable("no route to host")}
    assert rehearse(world) == ["unchecked", "unchecked"]


def test_damage_is_found_and_named_and_the_next_backup_is_intact(world: World) -> None:
    world.use_restic()
    use_remote_target(world)
    directory, content = world.add_volume("data"), os.urandom(9 * 2**20)  # several chunks
    (directory / "large: file").write_bytes(content)
    (directory / "small").write_text("readable")
    world.back_up()
    pack = max(world.repositories.glob("*/data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(pack.read_bytes()[:100_000] + b"xx" + pack.read_bytes()[100_002:])
    assert rehearse(world) == ["damaged"]
    next(world.root.glob("state/volumes/*/*.checked")).unlink()  # as on the next day
    [result] = world.back_up(shares=1).volumes
    assert ("is damaged" in result.error, result.since) == (True, "")

    shutil.rmtree(directory)
    (other := world.add_volume("other", annotations={"kbootstrap.io/backup": "false"})).rmdir()
    run = world.operation()
    stage = volume_stage(world.plan(), BackupSelection(world.root / "key"))
    stage.apply(run, stage.plan)
    assert {path.name for path in directory.iterdir()} == {"small", "large: file.damaged"}
    assert ((directory / "small").read_text(), other.exists()) == ("readable", True)
    with pytest.raises(CommandFailed) as failure:
        run.resources.close()
    assert failure.value.output == r"shop/data: large:\ file"

    (directory / "large: file").write_bytes(content)
    assert errors(world.back_up()) == {"data": ""}
    assert rehearse(world) == ["proven", "excluded"]
    assert sorted(ok for _, _, ok, _ in verify_volumes(world.cluster, ignore, everything=True)) == [False, True]


@pytest.mark.parametrize("release", ["30a5bd41", "cd076333"])
def test_a_backup_of_an_earlier_release_restores_also_after_a_rename(world: World, release: str) -> None:
    directory = world.add_volume("data")
    (directory / "table").write_text("old")
    config, is_first = world.install(), release == "30a5bd41"
    lists = (
        json.dumps({"kind": f"{kind}List", "items": items}) for kind, items in {"Pod": [], **world.objects}.items()
    )
    variables = config._asdict() | {
        "query": f"echo '{' '.join(lists)}'",
        "kubectl": "",
        "servers": {},
        "orphan_days": 7,
    }
    variables |= config.targets["disk"] | {"targets": {"disk": config.targets["disk"]["path"]}, "append_only": ()}
    variables |= {"keep": ["--keep-last=3"] if is_first else f"'{json.dumps(config.keep)}'", "copy_seconds": 600}
    (world.root / "script").write_text(released_template(release, "volumes/volume-backup.sh.j2", variables))
    world.use_restic(unpacked("restic") / "usr/bin/restic" if is_first else None)
    assert world.run(f"{volume_backup.SCRIPT} run").ok
    assert errors(world.last_run()) == {"data": ""}
    assert len(verify_volumes(world.cluster, ignore, everything=False)) == (not is_first)

    world.use_restic()
    world.install()
    assert [ok for _, _, ok, _ in verify_volumes(world.cluster, ignore, everything=False)] == [True]
    shutil.rmtree(directory)
    world.repositories.parent.rename(world.root / "target/former")
    world.cluster = replace(world.cluster, former_names=("former",))
    world.restore(plan := world.plan())
    assert (directory / "table").read_text() == "old"
    assert "a live copy" in plan[0].describe()


def test_nodes_only_add_to_an_append_only_bucket_and_this_machine_prunes_it(world: World) -> None:
    world.use_restic()
    directory, place = world.add_volume("data"), "backups/prod/demo/volumes"
    (world.root / "weed").mkdir()
    with seaweed_server(world.root / "weed") as server:
        world.configure(targets={"off-site": server.bucket("backups", locked=True)})
        for name, days in (("expired.000000000000", 15), ("protected.000000000000", 13)):
            snapshot = {"id": f"{days:064}", "time": (datetime.now(UTC) - timedelta(days)).isoformat(), "size": ""}
            index = {"repository": name, "host": "w1", "password": "", "cluster_uid": UID, "snapshots": [snapshot]}
            for file in (f"{name}.json", f"{name}/config"):
                server.request("PUT", f"{place}/{file}", json.dumps(index))
        for content in ("first", "second"):
            (directory / "table").write_text(content)
            assert world.back_up().failures == []
        _, versions = server.request("GET", "backups?versions=")
        assert "/snapshots/" in versions
        assert not [word for word in ("<DeleteMarker>", "<IsLatest>false", "/locks/") if word in versions]

        world.install("cp1")
        assert prune_volumes(world.operation(), dry_run=False) == [("off-site", "volumes/expired.000000000000")]
        statuses = [
            server.request("GET", f"{place}/{name}.000000000000/config")[0] for name in ("expired", "protected")
        ]
        assert statuses == [404, 200]
        server.request("PUT", f"{place}/pvc-data.000000000000.json", "{")
        shutil.rmtree(directory)
        world.restore(world.plan())
        assert (directory / "table").read_text() == "second"


def test_a_copy_and_its_original_keep_and_restore_their_own(world: World) -> None:
    def restored() -> str:
        shutil.rmtree(directory)
        world.install()
        world.restore(world.plan())
        return (directory / "marker").read_text()

    def write(text: str) -> None:
        (directory / "marker").write_text(text)
        assert errors(world.back_up()) == {"data": ""}

    world.use_restic()
    world.configure(keep={"last": 2, "daily": 0, "weekly": 0, "monthly": 0})
    directory = world.add_volume("data")
    write("shared")
    original, copy = world.cluster, replace(world.cluster, forks=(fork(),))
    write("original")
    before = sorted(world.repositories.rglob("*"))

    world.cluster = copy
    shutil.rmtree(world.root / "state")
    assert restored() == "shared"
    write("copy")
    assert restored() == "copy"
    assert [path for path in sorted(world.repositories.rglob("*")) if copy.forks[0].id not in path.parts] == before
    world.cluster = original
    assert restored() == "original"
