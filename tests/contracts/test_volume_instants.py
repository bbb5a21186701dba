"""Volumes that real processes write are backed up as of one instant, or marked as live copies."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kbootstrap.agent.volumes.config import FORMER_RELEASE
from tests.support.contracts.pods import Pod, running_pod
from tests.support.contracts.volume_world import World, pytestmark, world
from tests.support.e2e.waiting import wait_until

__all__ = ["pytestmark", "world"]

COUNTER = """
import itertools, mmap, os, sys, time
files = [os.open(name, os.O_RDWR | os.O_CREAT) for name in sys.argv[2:]]
for file in files:
    os.ftruncate(file, 2**24)
maps = [mmap.mmap(file, 0) for file in files] if sys.argv[1] == "mmap" else None
for count in itertools.count(1):
    for index, file in enumerate(files):
        for offset in (0, 2**24 - 8):
            if maps:
                maps[index][offset : offset + 8] = count.to_bytes(8, "big")
            else:
                os.pwrite(file, count.to_bytes(8, "big"), offset)
    time.sleep(0.0001)
"""
"""Writes a number to both ends of each file in turn."""
BOTH_VERSIONS = pytest.mark.parametrize("version", [pytest.param(one, marks=pytest.mark.optional) for one in (1, 2)])


def count(pod: Pod, *files: Path, how: str = "write") -> None:
    pod.start(sys.executable, "-c", COUNTER, how, *files)
    wait_until(lambda: files[-1].exists() and numbers(files[-1])[-1] > 0, seconds=60, what="the pod writes")


def numbers(*files: Path) -> list[int]:
    return [int.from_bytes(end) for data in map(Path.read_bytes, files) for end in (data[:8], data[-8:])]


def keep_uploads(world: World) -> Path:
    """Let the stand-in for restic copy the volumes to the returned directory."""
    (saved := world.root / "saved").mkdir()
    (world.root / "during-backup").write_text(f'cp -a "${{@: -1}}" {saved}')
    return saved


def live(world: World, **job: object) -> dict[str, str]:
    run = world.back_up(**job)
    assert run.failures == []
    assert not list(world.root.glob("volumes/.*")), "no copy is left"
    return {volume.claim: volume.live for volume in run.volumes}


@pytest.fixture
def busy(world: World) -> Iterator[Pod]:
    directory = world.add_volume("data")
    with running_pod(world, "data") as pod:
        count(pod, directory / "file")
        yield pod


@BOTH_VERSIONS
@pytest.mark.parametrize("how", ["write", "mmap"])
def test_all_claims_of_a_pod_are_of_the_same_instant(world: World, version: int, how: str) -> None:
    directories, saved = [world.add_volume(claim) for claim in ("data", "log")], keep_uploads(world)
    with running_pod(world, "data", "log", version=version) as pod:
        count(pod, *(directory / "file" for directory in directories), how=how)
        time.sleep(2)  # a mapped file now looks idle
        pod.manifest["metadata"]["annotations"] = {"kbootstrap.io/backup-pre-hook": "echo pre >>log"}
        assert live(world, **pod.job, idle_seconds=1) == {"data": "", "log": ""}
        assert not pod.is_frozen
    found = numbers(*(saved / directory.name / "file" for directory in directories))
    assert found == sorted(found, reverse=True)
    assert found[0] - found[-1] <= 1
    assert world.log == ["pre", "backup", "backup"]


def test_an_idle_volume_is_read_in_place_unless_it_changes_meanwhile(world: World) -> None:
    file = world.add_volume("data") / "file"
    file.touch()
    time.sleep(1.2)
    (world.root / "during-backup").write_text(f"stat -c %i */file >>{world.root}/inodes")
    assert live(world, idle_seconds=1) == {"data": ""}
    (world.root / "during-backup").write_text(f"stat -c %i */file >>{world.root}/inodes; echo >>{file}")
    assert live(world, idle_seconds=1) == {"data": ""}
    in_place = [int(inode) == file.stat().st_ino for inode in (world.root / "inodes").read_text().split()]
    assert in_place == [True, True, False]


@pytest.mark.parametrize(
    ("job", "metadata", "spec", "reason"),
    [
        ({"eviction_percent": 100}, {}, {}, "MiB more free space"),
        ({"freeze_seconds": 1e-9}, {}, {}, "too large to compare"),
        ({"freeze_seconds": 1e-4}, {}, {}, "too long for a freeze of 0.0001 s"),
        ({"cgroups": "/nonexistent"}, {}, {}, "no pod of its claim has a cgroup"),
        ({}, {"annotations": {"kbootstrap.io/backup-freeze": "false"}}, {}, "pod db has the annotation"),
        ({}, {}, {"nodeName": "w2"}, "pod db can write to it on w2"),
    ],
)
def test_what_cannot_be_frozen_is_a_live_copy(world: World, busy: Pod, job, metadata, spec, reason: str) -> None:
    busy.manifest["metadata"] |= metadata
    busy.manifest["spec"] |= spec
    assert reason in live(world, **busy.job | job)["data"]
    assert world.log == ["backup"]


def test_a_pod_is_not_frozen_without_the_unit_that_thaws_it(world: World, busy: Pod) -> None:
    (world.root / "bin/systemd-run").write_text("#!/bin/sh\necho no bus >&2; exit 1")
    assert live(world, **busy.job) == {"data": "the thaw cannot be scheduled: no bus"}


def test_a_writer_outside_the_pods_is_noticed(world: World, busy: Pod) -> None:
    with running_pod(world) as other:
        count(other, next(world.root.glob("volumes/*")) / "other")
        assert "a process outside the pods" in live(world, **busy.job)["data"]


def test_a_failed_run_keeps_the_mark_of_the_last_good_backup(world: World) -> None:
    world.add_volume("data")
    assert live(world) == {"data": ""}
    (world.root / "state/volumes/pvc-data/live").unlink()  # as an earlier release leaves it
    (world.root / "during-backup").write_text("code=1")
    [result] = world.back_up().volumes
    assert (bool(result.error), result.live) == (True, FORMER_RELEASE)


@BOTH_VERSIONS
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM])
def test_the_pod_thaws_whatever_happens_to_the_job(world: World, version: int, number: int) -> None:
    file = world.add_volume("data") / "file"
    with running_pod(world, "data", version=version) as pod:
        count(pod, file)
        world.install(**pod.job)
        job = subprocess.Popen([world.root / "script", "run"], env={**os.environ, "PATH": world.path})
        try:
            while not pod.is_frozen:
                assert job.poll() is None, "it has ended without a freeze"
                time.sleep(0.001)
            job.send_signal(number)
            wait_until(lambda: not pod.is_frozen, seconds=30, what="the pod is thawed")
            written = numbers(file)
            wait_until(lambda: numbers(file) > written, seconds=30, what="the pod writes again")
        finally:
            job.send_signal(signal.SIGCONT)
            job.wait(120)
    assert world.run(f"{world.root}/script finish").ok
    errors = {signal.SIGKILL: "it was killed", signal.SIGSTOP: "", signal.SIGTERM: "it was stopped"}
    assert (world.last_run().error, list(world.root.glob("volumes/.*"))) == (errors[number], [])
