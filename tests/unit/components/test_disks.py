"""Data directories on other disks: the setting, the planned steps, preflight, and the script on real mounts."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path, PurePosixPath
from types import SimpleNamespace
from typing import Any, cast

import pytest
from pydantic import ValidationError

from kbootstrap.components import disks
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.disks import DataPlacement, Placement
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.health.preflight.disks import check_disks
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.host import Disks, HostPreparation
from kbootstrap.steps.command import Command
from tests.support import preflight_facts
from tests.support.local_host import standalone

SSD = "/mnt/ssd"
USABLE = Placement(file_system="ext4", mounts_at_boot=True)


def cluster_with(**keys: str | None) -> Cluster:
    plain = preflight_facts.cluster()
    return replace(plain, settings=plain.settings.model_copy(update={"host": HostPreparation(disks=Disks(**keys))}))


@pytest.mark.parametrize(
    "path", ["mnt", "/", "/mnt/a b", "/mnt/$(x)", "/mnt/../etc", "/dev/sdb", "/var/lib", "/var/lib/kubelet/x", "/tmp/a"]
)
def test_invalid_mount_points_are_rejected(path: str) -> None:
    with pytest.raises(ValidationError):
        Disks(etcd=path)


def test_another_spelling_of_a_path_is_the_same_disk() -> None:
    assert Disks(etcd="//mnt//ssd/").etcd == SSD


@pytest.mark.parametrize(
    ("disk", "now", "titles"),
    [
        (None, Placement(has_daemon=True), []),
        (SSD, Placement(), ["store /var/lib/etcd in /mnt/ssd/etcd"]),
        (SSD, Placement(has_daemon=True), ["move the data of etcd.service"]),
        (SSD, Placement(SSD, has_daemon=True, has_unit=True), []),
        (None, Placement(SSD, has_daemon=True), ["move the data of etcd.service", f"remove {disks.ETCD.unit}"]),
        (None, Placement(has_daemon=True, has_unit=True), [f"remove {disks.ETCD.unit}"]),
    ],
)
def test_only_installed_daemons_are_disrupted(disk: str | None, now: Placement, titles: list[str]) -> None:
    cluster = cluster_with(etcd=disk)
    host = cluster.host("cp1")
    facts = Facts({disks.ETCD.fact(cluster, host): now})
    ctx = cast(HostContext, SimpleNamespace(cluster=cluster, host=host, facts=facts))
    found = [
        step.title if isinstance(step, Command) else step.diff(facts, set()).title
        for step in (*disks.disks(ctx), *disks.etcd_disk(ctx), *disks.node_disks(ctx))
        if isinstance(step, Command | disks.MoveData)
    ]
    assert [title for title in found if not title.startswith("enable")] == titles


@pytest.mark.parametrize(
    ("changed", "message", "fatal"),
    [
        ({"file_system": ""}, "no disk is mounted at /mnt/ssd", True),
        ({"file_system": "nfs4"}, "nfs4", True),
        ({"is_occupied": True}, "/mnt/ssd/etcd (host.disks.etcd) is not empty", True),
        ({"is_occupied": True, "is_linked": True}, "through another link", True),
        ({"disk": SSD, "is_available": False}, "not mounted from its disk", True),
        ({"is_available": False}, "in the middle of a move", True),
        ({"mounts_at_boot": False}, "not in /etc/fstab", False),
    ],
)
def test_preflight_reports_unusable_disks(changed: dict[str, Any], message: str, fatal: bool) -> None:
    cluster = cluster_with(etcd=SSD)
    host = cluster.host("cp1")
    facts = preflight_facts.facts(cluster, host, {disks.ETCD.fact(cluster, host): replace(USABLE, **changed)})
    [finding] = check_disks(cluster, host, facts)
    assert message in finding.message
    assert finding.fatal == fatal


def test_free_space_is_checked_on_the_disk() -> None:
    cluster = cluster_with(etcd=SSD)
    host = cluster.host("cp1")
    full = replace(preflight_facts.FREE_SPACE, mount=SSD, free_bytes=10**6)
    changed = {disks.ETCD.fact(cluster, host): USABLE, DiskSpace(PurePosixPath(SSD, "etcd")): full}
    [finding] = check_disks(cluster, host, preflight_facts.facts(cluster, host, cast(Any, changed)))
    assert finding.message.startswith("/mnt/ssd has 1 MB free")


_SYSTEMCTL = """#!/bin/sh
case $1 in is-active) [ -e running ] ;; restart) exec ./data-disk mount etcd ;; esac
"""
_DIES_ONCE = """#!/bin/sh
case "$(basename "$0") $*" in $(cat dies-at 2>/dev/null)) rm dies-at; kill -KILL $(cat pid) $PPID; exit 1 ;; esac
exec /usr/bin/"$(basename "$0")" "$@"
"""
_HOST = """\
mkdir a b data; mount -t tmpfs -o size=8m a a; mount -t tmpfs -o size=8m b b; mount --make-rshared /
mkdir data/member; echo rows >data/member/db; chown 7 data data/member/db; chmod 700 data
move() { sh -c 'echo $$ >pid; exec ./data-disk move etcd "$0"' "${1:+$PWD/$1}"; }
intact() { ./data-disk check etcd; [ "$(cat data/member/db; ls -A data; stat -c %u:%a data)" = 'rows
member
7:700' ]; }
refused() { if "$@" 2>>errors; then echo "not refused: $*"; exit 1; fi; }
"""


def on_host(root: Path, script: str, wanted: str = "a") -> tuple[str, Placement]:
    """Run a script in a mount namespace with the disks a and b. Return the refusals and the final placement."""
    directory = disks.DataDirectory("etcd", PurePosixPath(root / "data"), "etcd.service")
    records = PurePosixPath(root / "records")
    program = disks.DiskScript((directory,), records, str(root), f"{root}/bin:/usr/sbin:/usr/bin", spare_mib=0)
    wrappers = {f"bin/{name}": _DIES_ONCE for name in ("cp", "mv", "rm", "rmdir", "diff", "mount")}
    (root / "bin").mkdir()
    (root / "bin/sync").symlink_to("/bin/true")  # it would wait for the whole machine's writes
    for name, text in {"data-disk": standalone(program.files()), "bin/systemctl": _SYSTEMCTL, **wrappers}.items():
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    (root / "errors").touch()
    fact = DataPlacement(directory.path, records / "etcd", records / "none", records / "none", str(root / wanted))
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-exc", f"{_HOST}{script}\nset +e\n{fact.command}\ntrue"],
        cwd=root,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()[-2000:]
    return (root / "errors").read_text(), fact.value(done.stdout)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
class TestScript:
    def test_data_moves_between_disks_and_back_and_leaves_no_copy(self, tmp_path: Path) -> None:
        script = """move a; intact; [ data -ef a/etcd ]; umount data; [ -z "$(ls -A data)" ]
            move b; intact; [ ! -e a/etcd ]; move ''; intact; refused mountpoint -q data; [ ! -e b/etcd ]"""
        assert on_host(tmp_path, script)[1] == Placement(file_system="tmpfs")

    @pytest.mark.parametrize(
        ("old", "new", "moment"),
        [("''", "a", "diff *"), ("''", "a", "rmdir *"), ("a", "''", "mv -T *.copied"), ("a", "b", "mv -T */etcd")],
    )
    def test_a_killed_move_loses_nothing(self, tmp_path: Path, old: str, new: str, moment: str) -> None:
        script = f"""move {old}; echo '{moment}' >dies-at; refused move {new}; [ ! -e dies-at ]
            if ./data-disk check etcd; then intact; fi
            ./data-disk mount etcd; intact; move {new}; intact; [ "$(ls records)" = etcd ]"""
        assert on_host(tmp_path, script)[1].is_available

    def test_nothing_starts_without_the_disk(self, tmp_path: Path) -> None:
        script = "move a; umount data a; refused ./data-disk mount etcd; refused ./data-disk check etcd; refused move b"
        errors, now = on_host(tmp_path, script)
        assert errors.count(disks.NOT_MOUNTED) == 3
        assert now == Placement(str(tmp_path / "a"), is_available=False)

    def test_release_deletes_no_data(self, tmp_path: Path) -> None:
        script = """move a; [ "$(./data-disk release etcd)" = $PWD/a/etcd ]; [ -s a/etcd/member/db ]; [ ! -e data ]
            move b; [ -z "$(./data-disk release etcd)" ]; [ ! -e b/etcd ]; mountpoint -q b; ./data-disk check etcd"""
        assert on_host(tmp_path, script)[1] == Placement(file_system="tmpfs", is_occupied=True)

    def test_refused_moves_change_nothing(self, tmp_path: Path) -> None:
        script = """touch running; refused move a; rm running
            mkdir data/wal; mount -t tmpfs wal data/wal; refused ./data-disk movable etcd $PWD/a
            umount data/wal; rmdir data/wal
            head -c 9M /dev/zero >data/big; refused ./data-disk movable etcd $PWD/a; refused move a; rm data/big
            [ ! -e a/etcd ]; mkdir a/etcd; touch a/etcd/mine; refused move a; [ -e a/etcd/mine ]; intact"""
        errors, now = on_host(tmp_path, script)
        for reason in ("is running", "mounted below", "MiB are free", "No space left", "is not empty"):
            assert reason in errors
        assert now == Placement(file_system="tmpfs", is_occupied=True)

    def test_volumes_are_neither_copied_nor_deleted(self, tmp_path: Path) -> None:
        script = """mkdir -p 'data/pods/1/a volume' nfs; touch nfs/file; mount --bind nfs 'data/pods/1/a volume'
            ./data-disk movable etcd $PWD/a; move a; [ -e nfs/file ]; [ -z "$(find a -name file)" ]
            mount --bind nfs 'data/pods/1/a volume'; [ -z "$(find a -name file)" ]"""
        assert on_host(tmp_path, script)[1].is_linked

    def test_a_disk_mounted_by_hand_and_a_link_to_it_stay(self, tmp_path: Path) -> None:
        script = """cp -a data/. b; mkdir b/lost+found; rm -r data; ln -s b data
            move a; [ data -ef a/etcd ]; move ''; [ -L data ]; mountpoint -q b; [ -s b/member/db ]; [ ! -e a/etcd ]"""
        assert on_host(tmp_path, script)[1].disk is None
