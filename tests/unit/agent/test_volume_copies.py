"""The copy of a volume follows every kind of change; which pods are frozen, for how long, and when."""

import math
import mmap
import os
import random
import shutil
import stat
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.changes import Baseline, baseline, survey
from kbootstrap.agent.volumes.copies import Copy
from kbootstrap.agent.volumes.freezer import seconds_until_turn
from kbootstrap.agent.volumes.selection import group_by_pods, select_volumes

pytestmark = pytest.mark.skipif(not hasattr(os, "O_NOATIME"), reason="the agent runs only on Linux")


def now() -> Baseline:
    return Baseline(time.time(), frozenset())


def later(*mapped: Path) -> Baseline:
    """A baseline at which all files have settled."""
    return Baseline(time.time() + 9, frozenset(file.stat().st_ino for file in mapped))


def contents(top: Path) -> dict[str, object]:
    found, names = {}, {}
    for path in (top, *sorted(top.rglob("*"))):
        status, name = path.lstat(), str(path.relative_to(top))
        found[name] = [status.st_mode, status.st_uid, names.setdefault(status.st_ino, name)]
        if stat.S_ISREG(status.st_mode):
            found[name] += [
                path.read_bytes(),
                status.st_mtime_ns,
                {key: os.getxattr(path, key) for key in os.listxattr(path)},
            ]
        elif stat.S_ISLNK(status.st_mode):
            found[name].append(path.readlink())
    return found


def change(draw: random.Random, top: Path) -> None:
    one, other = (top.joinpath(*draw.choices("abc", k=draw.choice((1, 1, 2, 3)))) for _ in range(2))

    def write() -> None:
        with os.fdopen(os.open(one, os.O_RDWR | os.O_CREAT), "r+b") as file:
            file.seek(draw.choice((0, 100, 300_000)))
            file.write(draw.randbytes(9))

    with suppress(OSError):
        draw.choice(
            (
                *(write, write, one.mkdir, one.mkdir, one.unlink),
                lambda: os.truncate(one, draw.choice((0, 50, 400_000))),
                lambda: os.link(one, other, follow_symlinks=False),
                lambda: one.is_dir() and shutil.rmtree(one),
                lambda: one.rename(other),
                lambda: one.symlink_to(f"/nonexistent/{draw.random()}"),
                lambda: one.chmod(draw.choice((0o700, 0o2775))),
                lambda: os.setxattr(one, "user.key", draw.randbytes(2)),
                lambda: os.removexattr(one, "user.key"),
            )
        )()


@pytest.fixture
def copy(tmp_path: Path) -> Copy:
    (tmp_path / "volume").mkdir()
    return Copy(tmp_path / "volume", tmp_path / "copy")


@pytest.mark.parametrize("seed", range(20))
def test_a_copy_catches_up_after_any_changes_and_interruptions(copy: Copy, seed: int) -> None:
    draw = random.Random(seed)

    def disturb() -> None:
        if draw.random() < 0.2:
            change(draw, copy.source)
        if draw.random() < 0.03:
            raise Failure("its time is up")

    for _ in range(10):
        for _ in range(8):
            change(draw, copy.source)
        with suppress(Failure):
            copy.refresh(now(), disturb)
        copy.refresh(now(), lambda: None)
        assert contents(copy.destination) == contents(copy.source)


def test_only_changed_recent_and_mapped_files_are_read_again(copy: Copy) -> None:
    os.mkfifo(copy.source / "pipe")
    for name in "ab":
        (copy.source / name).write_text(name)
    passes = (now(), later(), later(), later(copy.source / "a"), later(), later())
    assert [len(copy.refresh(since, lambda: None)) for since in passes] == [4, 4, 0, 1, 1, 0]
    (copy.source / "b").write_text("longer")
    assert copy.refresh(later(), lambda: None) == [(copy.source / "b").stat().st_ctime]
    assert contents(copy.destination) == contents(copy.source)


def test_holes_are_neither_read_nor_filled(copy: Copy) -> None:
    with (copy.source / "disk").open("wb") as file:
        file.seek(2**36)
        file.write(b"end")
    calls = count()
    copy.refresh(now(), lambda: next(calls))
    status = (copy.destination / "disk").stat()
    assert (status.st_size, status.st_blocks < 1000, next(calls) < 10) == (2**36 + 3, True, True)


def test_a_file_that_is_mapped_shared_and_writable_is_found(tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text("data")
    found = []
    for access in (mmap.ACCESS_READ, mmap.ACCESS_COPY, mmap.ACCESS_WRITE):
        with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0, access=access):
            found.append(file.stat().st_ino in baseline(tmp_path).mapped)
    assert found == [False, False, True]


def test_a_survey_notices_a_change_that_keeps_size_and_mtime(tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text("one")
    before, status = survey(tmp_path), file.stat()
    assert survey(tmp_path).digest == before.digest
    while file.stat().st_ctime_ns == status.st_ctime_ns:
        file.write_text("two")
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert survey(tmp_path).digest != before.digest


def pod(name: str, claims: str, phase: str = "Running", mount: dict | None = None, **container: object) -> dict:
    mounts = [{"name": claim, **(mount or {})} for claim in claims]
    spec = {
        "nodeName": "w1",
        "containers": [{"name": "main", "volumeMounts": mounts}],
        "initContainers": [{"name": "sidecar", **container}],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }
    return {"metadata": {"namespace": "shop", "name": name, "uid": name}, "spec": spec, "status": {"phase": phase}}


def volumes(claims: str, *pods: dict) -> list:
    annotations = {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}
    objects = {
        "pods": pods,
        "persistentvolumeclaims": [{"metadata": {"namespace": "shop", "name": one, "uid": one}} for one in claims],
        "persistentvolumes": [
            {"metadata": {"name": one, "annotations": annotations}, "spec": {"claimRef": {"uid": one}}}
            for one in claims
        ],
    }
    return [*select_volumes(SimpleNamespace(host="w1", hosts=["w1"], control_planes=["w1"]), objects)]


def test_volumes_are_grouped_by_the_pods_that_can_write_to_them() -> None:
    pods = (
        pod("1", "ac"),
        pod("2", "bc", "Pending"),
        pod("3", "de", "Failed"),
        pod("4", "ae", mount={"readOnly": True}),
    )
    groups = group_by_pods(volumes("abcde", *pods))
    assert ["".join(volume.claim for volume in group) for group in groups] == ["abc", "d", "e"]


@pytest.mark.parametrize(("probe", "seconds"), [((), math.inf), ((3, 10, 1), 20.5), ((3, 1, 1), 2.5), ((1, 9, 1), 0.5)])
def test_a_freeze_is_shorter_than_any_liveness_probe_tolerates(probe: tuple[int, ...], seconds: float) -> None:
    settings = dict(zip(("failureThreshold", "periodSeconds", "timeoutSeconds"), probe, strict=False))
    [volume] = volumes("a", pod("1", "a", livenessProbe=settings))
    assert volume.writers[0].tolerance == seconds


@pytest.mark.parametrize("size", [1, 2, 6])
def test_no_two_nodes_freeze_at_the_same_time(size: int) -> None:
    hosts, seconds = [f"w{number}" for number in range(size)], {}
    for host in hosts:
        config = SimpleNamespace(host=host, hosts=hosts)
        waits = {at: seconds_until_turn(config, 5, at) for at in range(120)}
        assert max(waits.values()) < 60
        assert not any(seconds_until_turn(config, 5, at + wait) for at, wait in waits.items())
        seconds[host] = {at + step for at, wait in waits.items() if not wait for step in range(6)}
    assert sum(map(len, seconds.values())) == len(set().union(*seconds.values()))
