"""Backup facts, read from files as the backup script writes them."""

import json
import os
import shutil
import subprocess
from datetime import timedelta
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.installed.backups import BackupListing, HostBackups

ID = "demo-20261121T060000Z-cp1"


def index(backup: str, **changed: object) -> str:
    record = {
        "id": backup, "host": "cp1", "made": "2026-11-21T06:00:00Z", "revision": 42, "keys": 7, "db_bytes": 4096,
        "file": {"bytes": 4},
    }  # fmt: skip
    return json.dumps(record | changed) + "\n"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / ".targets/offsite").mkdir(parents=True)
    (tmp_path / f"{ID}.json").write_text(index(ID))
    (tmp_path / f"{ID}.tar.age").write_text("1234")
    return tmp_path


def read(directory: Path, **environment: str) -> BackupListing:
    at = PurePosixPath(directory)
    fact = HostBackups(at, at / ".targets", at / "last.json", "no-such.timer")
    # Run it like a fact: in a subshell, with errors discarded.
    done = subprocess.run(
        ["sh", "-c", f"(\n{fact.command}\n) 2>/dev/null </dev/null"],
        capture_output=True,
        check=False,
        env={**os.environ, **environment},
    )
    return fact.value(done.stdout)


def test_a_backup_and_its_check_results(directory: Path) -> None:
    (directory / f"{ID}.rehearsed.json").write_text(
        '{"id": "x", "ok": true, "at": "2026-11-21T07:00:00Z", "by": "me"}\n'
    )
    (directory / f"{ID}.verified.json").write_text('{"ok": false, "at": "2026-11-21T08:00:00Z", "error": "flipped"}\n')
    (copy,) = read(directory).locations["local"]
    assert (copy.id, copy.host, copy.revision, copy.keys, copy.bytes, copy.complete) == (ID, "cp1", 42, 7, 4, True)
    assert copy.rehearsed.ok
    assert not copy.usable
    assert copy.verified is not None
    assert copy.verified.error == "flipped"


def test_a_truncated_or_missing_file_makes_a_copy_incomplete(directory: Path) -> None:
    (directory / f"{ID}.tar.age").write_text("12")
    assert not read(directory).locations["local"][0].usable
    (directory / f"{ID}.tar.age").unlink()
    assert read(directory).locations["local"][0].bytes == 0


def test_copies_at_a_target_come_from_its_listing(directory: Path) -> None:
    other = ID.replace("cp1", "cp2")
    target = directory / ".targets/offsite"
    (target / f"{other}.json").write_text(index(other, host="cp2"))
    (target / ".sizes").write_text(f"4 {other}.tar.age\n200 {other}.json\n")
    found = read(directory)
    assert [copy.id for copy in found.locations["offsite"]] == [other]
    assert found.locations["offsite"][0].usable


def test_last_run_result(directory: Path) -> None:
    record = {"at": "2026-11-21T06:00:09Z", "ok": False, "id": ID, "error": "offsite: no", "seconds": 3}
    targets = {"offsite": {"ok": False, "error": "no"}, "vault": {"ok": True, "error": None}}
    (directory / "last.json").write_text(json.dumps({**record, "targets": targets}) + "\n")
    last = read(directory).last_run
    assert last is not None
    assert (last.ok, last.error, last.failed_targets) == (False, "offsite: no", {"offsite": "no"})


@pytest.mark.parametrize("text", ["", "{", "[]\n", "{}\n", index(ID, made="yesterday"), index(ID, file=3)])
def test_foreign_files_are_skipped(directory: Path, text: str) -> None:
    (directory / f"{ID}.json").write_text(text)
    assert read(directory).locations["local"] == ()


def test_a_host_without_backups(tmp_path: Path) -> None:
    found = read(tmp_path / "nothing")
    assert (found.locations, found.last_run, found.next_run) == ({}, None, "")


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize(
    ("calendar", "pause"),
    [
        ("*-*-* 00/6:00:00", timedelta(hours=6)),
        ("Mon..Fri *-*-* 04:00:00", timedelta(days=3)),
        ("2001-01-01 00:00:00", None),
    ],
)
def test_longest_timer_interval(directory: Path, calendar: str, pause: timedelta | None) -> None:
    """Uses the real systemd-analyze, with systemctl output as on a host."""
    systemctl = directory / "systemctl"
    systemctl.write_text(f"#!/bin/sh\necho '{{ OnCalendar={calendar} ; next_elapse=Sun 2026-11-22 03:00:00 UTC }}'\n")
    systemctl.chmod(0o755)
    assert read(directory, PATH=f"{directory}:{os.environ['PATH']}").max_interval == pause
