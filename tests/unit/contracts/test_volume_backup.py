"""The volume backup script with the real restic, rclone and age, and the restores that are planned from its output."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path, PurePosixPath
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.components.cluster import volume_backup
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.events import ignore
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeRun
from kbootstrap.model.cluster import Cluster
from kbootstrap.render.renderer import render
from kbootstrap.transport.connection import Result
from kbootstrap.workflows.backups.archives.errors import WrongKey
from kbootstrap.workflows.backups.archives.finding import BackupSelection
from kbootstrap.workflows.backups.volumes.restore import VolumeRestore, plan_volume_restores, restore_volumes
from tests.debian_programs import unpacked
from tests.golden import contexts

pytestmark = [
    pytest.mark.skipif(not all(map(shutil.which, ("rclone", "age", "jq"))), reason="rclone, age or jq is missing"),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
]

RUNTIME = """#!/bin/bash
# crictl and kubectl: records which container a command is for, and runs it in this directory.
cd "${0%/*}"
case $* in
  *" ps "*) echo "${4##*=}/${5##*=}"; exit ;;
  *--sync*) echo "crictl $6" >>execs; echo 'time="now" level=warning msg="DEPRECATION"' >&2
    exec timeout "${4#*=}" "${@:7}" ;;
  *) echo "kubectl $2 $3 $4" >>execs; exec "${@:6}" ;;
esac
"""
QUICK_RESTIC = """#!/bin/bash
# Stands in for restic where the repository does not matter: the real one spends seconds on deriving keys.
case $* in
  *" backup "*) echo backup >>"${0%/*}/../log"; . "${0%/*}/../during-backup"
    echo 'snapshot 0123abcd saved'; exit "${code:-0}" ;;
  *" snapshots "*) echo '[]' ;;
esac
"""


@dataclass
class World:
    """A node with volumes, the API's objects, and a target that is a directory. It is also a connection to the node."""

    root: Path
    cluster: Cluster
    path: str
    objects: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    name: str = "w1"

    @property
    def repositories(self) -> Path:
        return self.root / "target/demo/volumes"

    @property
    def log(self) -> list[str]:
        """What hooks and the stand-in for restic have done."""
        return (self.root / "log").read_text().split()

    def add_volume(self, claim: str, node: str | None = "w1", **metadata: object) -> Path:
        """Add a bound claim in the namespace `shop`, and return its directory."""
        directory = self.root / f"volumes/pvc-{claim}_shop_{claim}"
        directory.mkdir(parents=True)
        spec: dict[str, Any] = {"claimRef": {"namespace": "shop", "name": claim, "uid": claim}}
        spec["local" if node else "hostPath"] = {"path": str(directory)}
        if node:
            rule = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
        annotations = {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}
        self.add("PersistentVolume", {"name": f"pvc-{claim}", "annotations": annotations}, spec=spec)
        self.add("PersistentVolumeClaim", {"namespace": "shop", "name": claim, "uid": claim, **metadata})
        return directory

    def add_pod(self, claim: str, hooks: dict[str, str], *, namespace: str = "shop", phase: str = "Running") -> None:
        """Add a pod on w1 whose second container mounts the claim."""
        name = f"pod{len(self.objects.get('Pod', ()))}"
        annotations = {f"kbootstrap.io/backup-{key}": value for key, value in hooks.items()}
        spec = {
            "nodeName": "w1",
            "containers": [{"name": "proxy"}, {"name": "db", "volumeMounts": [{"name": "data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        }
        metadata = {"namespace": namespace, "name": name, "uid": name, "annotations": annotations}
        self.add("Pod", metadata, spec=spec, status={"phase": phase})

    def add(self, kind: str, metadata: dict[str, Any], **rest: object) -> None:
        self.objects.setdefault(kind, []).append({"metadata": metadata, **rest})

    def install(self, host: str = "w1", **changes: Any) -> None:
        """Write the script of a host, and the API's responses."""
        kinds = ["PersistentVolume", "PersistentVolumeClaim", "Pod", *(["Node"] if host.startswith("cp") else [])]
        lists = (json.dumps({"kind": f"{kind}List", "items": self.objects.get(kind, [])}) for kind in kinds)
        (self.root / "api").write_text("\n".join(lists))
        here = PurePosixPath(self.root)
        variables = replace(
            volume_backup.script_variables(self.cluster, self.cluster.host(host)),
            query=f"cat {here}/api",
            state=here / "state",
            last=here / "last.json",
            rclone=here / "rclone.conf",
            metrics=str(here),
            crictl=f"{here}/runtime",
            kubectl=f"{here}/runtime",
            api_seconds=0,
        )
        _write_script(
            self.root / "script", render("volumes/volume-backup.sh.j2", replace(variables, **changes)).decode()
        )

    def back_up(self, host: str = "w1", **changes: Any) -> VolumeRun:
        """Run the script, and return its record."""
        self.install(host, **changes)
        result = self.run(f"{volume_backup.SCRIPT} run")
        run = self.last_run()
        assert result.ok == (not run.failures), result.errors
        return run

    def last_run(self) -> VolumeRun:
        run = LastVolumeRun().value((self.root / "last.json").read_bytes())
        assert run is not None
        return run

    def run(self, command: str, *, stdin: bytes = b"", timeout: float = 240) -> Result:
        command = command.replace(str(volume_backup.SCRIPT), f"{self.root}/script")
        command = command.replace(str(volume_backup.RCLONE), f"{self.root}/rclone.conf")
        environment = {**os.environ, "PATH": self.path, "TMPDIR": str(self.root)}
        done = subprocess.run(
            ["sh", "-c", command], input=stdin, capture_output=True, timeout=timeout, check=False, env=environment
        )
        return Result(self.name, command, done.returncode, done.stdout, done.stderr, 0.0)

    def plan(self, at: datetime | None = None, node: str | None = None, key: str = "key") -> list[VolumeRestore]:
        selection = BackupSelection(self.root / key, to=at and at.isoformat())
        volumes = self.objects["PersistentVolume"]
        return plan_volume_restores(self.cluster, self.connections, volumes, at or datetime.now(UTC), selection, node)

    def restore(self, plan: list[VolumeRestore]) -> None:
        restore_volumes(self.cluster, self.connections, plan, BackupSelection(self.root / "key"), ignore)

    @property
    def connections(self) -> dict[str, Any]:
        return {"w1": self, "cp1": self}


def _write_script(file: Path, text: str) -> None:
    file.write_text(text)
    file.chmod(0o755)


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A world with the stand-in for restic."""
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(str(key))
    (tmp_path / "rclone.conf").write_text("[disk]\ntype = local\n")
    for name in ("log", "during-backup"):
        (tmp_path / name).touch()
    for name in ("bin", "target"):
        (tmp_path / name).mkdir()
    _write_script(tmp_path / "runtime", RUNTIME)
    _write_script(tmp_path / "bin/restic", QUICK_RESTIC)
    backup = {
        "recipients": [str(key.to_public())],
        "targets": {"disk": {"type": "local", "path": str(tmp_path / "target")}},
        "volumes": True,
        "keep": {"last": 1, "daily": 0, "weekly": 0, "monthly": 0},
    }
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"backup": backup, "addons": {"local-path": {}}})
    return World(tmp_path, cluster, f"{tmp_path}/bin:{os.environ['PATH']}")


def errors(run: VolumeRun) -> dict[str, str]:
    return {volume.claim: volume.error for volume in run.volumes}


def test_a_volume_comes_back_with_only_the_age_key(world: World) -> None:
    world.path = f"{unpacked('restic')}/usr/bin:{os.environ['PATH']}"
    directory = world.add_volume("data")
    (directory / "link").symlink_to(world.root / "key")
    (directory / "table").write_text("first")
    os.chown(directory, 999, 998)
    directory.chmod(0o2770)
    assert errors(world.back_up()) == {"data": ""}
    between = datetime.now(UTC)
    [repository] = (path for path in world.repositories.iterdir() if path.is_dir())
    (repository / "locks" / ("0" * 64)).write_text("left by a killed run")
    (directory / "table").write_text("second")
    assert errors(world.back_up()) == {"data": ""}
    assert len(list((repository / "snapshots").iterdir())) == 1

    [kept] = world.plan()
    assert "keeps its current data" in kept.describe()
    shutil.rmtree(directory)
    shutil.rmtree(world.root / "state")
    assert "NO BACKUP (the oldest is later: " in world.plan(between)[0].describe()
    (world.root / "other").write_text(str(pyrage.x25519.Identity.generate()))
    with pytest.raises(WrongKey):
        world.plan(key="other")
    [moved] = plan = world.plan(node="cp1")
    assert "taken on w1, from disk to cp1" in moved.describe()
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
    assert (directory / "link").readlink() == world.root / "key"
    assert (directory.stat().st_uid, directory.stat().st_gid, directory.stat().st_mode & 0o7777) == (999, 998, 0o2770)
    with pytest.raises(CommandFailed) as refused:
        world.restore(plan)
    assert "is not overwritten" in str(refused.value.output)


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
    run = world.back_up(query="""echo '{"kind": "Status", "message": "forbidden"}'""")
    assert run.error == "the volumes cannot be listed: forbidden"


def test_only_old_backups_of_deleted_or_moved_volumes_expire(world: World) -> None:
    world.add_volume("moved")
    world.add_volume("elsewhere", node="cp1")
    for volume, days in (("moved", 8), ("elsewhere", 8), ("deleted", 8), ("recent", 6)):
        (world.repositories / f"pvc-{volume}.000000000000/data").mkdir(parents=True)
        (index := world.repositories / f"pvc-{volume}.000000000000.json").touch()
        os.utime(index, ((datetime.now(UTC) - timedelta(days=days)).timestamp(),) * 2)
    world.back_up()
    left = sorted(path.name.partition(".")[0] for path in world.repositories.glob("*.000000000000*"))
    assert left == ["pvc-elsewhere"] * 2 + ["pvc-recent"] * 2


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
