"""Selection of a disk that is safe to fill, and detection of the full disk."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.drills.faults import disk
from kbootstrap.drills.run import steady
from kbootstrap.facts.system.disks import DiskSpace
from tests.support.drills.stage import Stage
from tests.support.preflight_facts import FREE_SPACE
from tests.support.status.basic import fact_of, status


@pytest.mark.parametrize(
    ("container", "mount", "says"),
    [
        (False, "ext4 /", ""),
        (False, "ext4 /var", ""),
        (True, "tmpfs /", ""),
        (True, "overlay /", "a part of a disk that other hosts share (overlay /)"),
        (True, "ext4 /lab/cp1/etcd", "a part of a disk that other hosts share (ext4 /lab/cp1/etcd)"),
    ],
)
def test_a_disk_that_other_hosts_share_is_not_filled(tmp_path: Path, container: bool, mount: str, says: str) -> None:
    for name, body in {"findmnt": f"echo '{mount}'", "systemd-detect-virt": "true" if container else "false"}.items():
        program = tmp_path / name
        program.write_text(f"#!/bin/sh\n{body}\n")
        program.chmod(0o755)
    path = f"{tmp_path}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-c", disk.CHECK_SHARED], env={"PATH": path}, capture_output=True, text=True, check=True
    )
    assert says in done.stdout
    assert bool(done.stdout) == bool(says)


@pytest.mark.parametrize(("full", "detected"), [("cp2", True), ("cp3", False)])
def test_the_drill_recognizes_how_status_reports_the_full_disk_of_its_target(
    monkeypatch: pytest.MonkeyPatch, full: str, detected: bool
) -> None:
    reported = status({full: {fact_of(full, DiskSpace): replace(FREE_SPACE, mount="/var/lib/etcd", free_bytes=0)}})
    monkeypatch.setattr(steady, "read_basic_status", lambda *_, **__: reported)
    ctx = Stage().ctx
    ctx.targets = ("cp2",)
    (condition,) = disk.FULL.conditions(ctx.cluster)
    assert (condition.check(ctx) is not None) == detected
