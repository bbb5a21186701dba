"""Compare the backup files of an etcd host with a golden file, and check them with systemd."""

import re
from pathlib import Path

import pytest

from kbootstrap.components.etcd import backup
from kbootstrap.components.etcd.backup_sandbox import backup_test
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit
from tests.support.golden import contexts
from tests.support.golden.contexts import SECTION
from tests.support.golden.text import host_text
from tests.support.golden.tools import needs, place, run
from tests.support.local_host import shell

FILE = Path(__file__).parent / "backup/cp2.txt"


def steps(section: object, name: str = "cp2") -> list[Step]:
    """The steps of an etcd host."""
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"backup": section})
    return backup.backup(contexts.ctx(cluster, name))


def files(section: object) -> dict[str, File]:
    return {step.path.name: step for step in steps(section) if isinstance(step, File)}


def test_etcd_host_matches_its_golden_file(update_golden: bool) -> None:
    found = host_text([("backup", steps(SECTION))])
    if update_golden:
        FILE.parent.mkdir(exist_ok=True)
        FILE.write_text(found)
    assert found == FILE.read_text()


def test_only_etcd_hosts_make_backups() -> None:
    assert steps(SECTION, "w1") == []


def test_secrets_are_in_one_file_that_only_root_can_read() -> None:
    found = files(SECTION)
    secret = found["rclone.conf"]
    assert (secret.mode, secret.owner, secret.secret) == (0o600, "root", True)
    assert b"secret_access_key = s3cret\n" in secret.content
    assert [name for name, file in found.items() if b"s3cret" in file.content] == ["rclone.conf"]


def test_every_host_waits_for_the_ones_before_it() -> None:
    delays = []
    for name in ("cp1", "cp2", "cp3"):
        service = next(
            step for step in steps(SECTION, name) if isinstance(step, File) and step.path.name == backup.SERVICE
        )
        delays.append(re.findall(rb"/bin/sleep (\d+)", service.content))
    assert delays == [[], [b"30"], [b"60"]]


def test_without_recipients_the_timer_and_the_secrets_go() -> None:
    made = steps({})
    units = {step.file.name for step in made if isinstance(step, RetiredUnit)}
    assert units == {backup.RECORDER, backup.TIMER, backup.SERVICE, backup.FAILURE_SERVICE}
    assert {step.path for step in made if isinstance(step, Absent)} >= {backup.RCLONE, backup.RECIPIENTS}


def test_metrics_go_with_the_program(tmp_path: Path) -> None:
    """Metrics are removed from any directory; otherwise backups would be reported as overdue forever."""
    metrics, program = tmp_path / "its metrics", tmp_path / "etcd-backup"
    metrics.mkdir()
    for name in ("etcd-backup.prom", "theirs.prom"):
        (metrics / name).touch()
    program.write_bytes(files({**SECTION, "metrics": str(metrics)})["etcd-backup"].content)
    *_, step = (step for step in steps({}) if isinstance(step, Command))
    assert shell(step.script.replace(str(backup.SCRIPT), str(program)), "-eu").ok
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["theirs.prom"]


@needs("systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    units = [file for file in files(SECTION).values() if file.path.parent == UNIT_DIRECTORY]
    assert {unit.path.name for unit in units} == {backup.TIMER, backup.SERVICE, backup.FAILURE_SERVICE}
    for unit in units:
        place(tmp_path, unit.path, unit.content)
    place(tmp_path, backup.SCRIPT, b"#!/bin/sh\n", 0o755)
    place(tmp_path, type(backup.SCRIPT)("/bin/sleep"), b"#!/bin/sh\n", 0o755)
    place(tmp_path, UNIT_DIRECTORY / "page-somebody.service", b"[Service]\nExecStart=/bin/sleep 1\n")
    for target in ("network-online", "sysinit", "basic", "shutdown", "timers", "time-set", "time-sync", "slices"):
        place(tmp_path, UNIT_DIRECTORY / f"{target}.target", b"[Unit]\nDescription=there\n")
    names = [unit.path.name for unit in units]
    assert run("systemd-analyze", "verify", "--man=no", f"--root={tmp_path}", *names) == ""


@needs("systemd-analyze")
def test_the_self_test_has_the_sandbox_but_not_the_commands_of_the_unit(tmp_path: Path) -> None:
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"backup": SECTION})
    [test], unit = backup_test(contexts.ctx(cluster, "cp2")), files(SECTION)[backup.SERVICE].content.decode()
    (tmp_path / "cat").write_text(f"{unit}[Service]\nExecStartPost=/bin/ping\nProtectHome=yes\n")
    systemctl = f'systemctl() {{ case $1 in cat) cat cat ;; start) cp "$2" started.service ;; esac; }}; cd {tmp_path}\n'
    script = test.script.partition("\nmkdir")[0].replace("/run/systemd/system/", "")
    assert shell(systemctl + script, "-eu").ok
    lines = (tmp_path / "started.service").read_text().splitlines()
    assert [line for line in lines if line.startswith(("Exec", "On"))] == [f"ExecStart={backup.SCRIPT} self-test"]
    assert {"Type=oneshot", "RestrictSUIDSGID=yes", "ProtectHome=yes"} <= {*lines}
    place(tmp_path, UNIT_DIRECTORY / "test.service", "\n".join(lines).encode())
    place(tmp_path, backup.SCRIPT, b"#!/bin/sh\n", 0o755)
    place(tmp_path, UNIT_DIRECTORY / "sysinit.target", b"[Unit]\nDescription=there\n")
    assert run("systemd-analyze", "verify", "--man=no", f"--root={tmp_path}", "test.service") == ""


@pytest.mark.parametrize("schedule", [None, "daily"])
def test_continuous_backups_run_the_recorder_and_can_start_a_backup(schedule) -> None:
    made = steps({**SECTION, "continuous": True, "schedule": schedule})
    retired = {step.file.name for step in made if isinstance(step, RetiredUnit)}
    assert retired == (set() if schedule else {backup.TIMER})
    units = {step.path.name: step.content.decode(errors="replace") for step in made if isinstance(step, File)}
    assert "record-changes" in units[backup.RECORDER]
    assert backup.SERVICE in units


@pytest.mark.parametrize(("target", "protection"), [("offsite", b"strict"), ("disk", b"full")])
def test_the_sandbox_lets_a_local_target_be_created_later(target, protection) -> None:
    found = files({**SECTION, "continuous": True, "targets": {target: SECTION["targets"][target]}})
    assert all(b"ProtectSystem=" + protection in found[unit].content for unit in (backup.RECORDER, backup.SERVICE))
