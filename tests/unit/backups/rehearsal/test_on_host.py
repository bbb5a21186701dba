"""A scratch environment on a host, simulated by the local shell: its processes exit and nothing is left behind."""

import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.backups.serving.etcd import require_snapshot
from kbootstrap.backups.serving.on_host import HIGHEST_PORT, LOWEST_PORT, host_scratch
from kbootstrap.backups.serving.scratch import LocalScratch, Rejected, wait_until_ready, why_not_runnable
from kbootstrap.errors import CommandFailed
from tests.support.scratch_host import LocalHost

pytestmark = pytest.mark.slow


@pytest.fixture
def here() -> LocalHost:
    return LocalHost("w1")


def pid_of(directory: Path, name: str) -> int:
    deadline = time.monotonic() + 30
    while not (path := directory / f"{name}.pid").exists() or not path.read_text().strip():
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return int(path.read_text())


def is_alive(pid: int) -> bool:
    """Whether a process is alive. One that has exited keeps its PID until its parent reaps it."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


def test_processes_end_with_the_environment(here: LocalHost, tmp_path: Path) -> None:
    with host_scratch(here, 0, str(tmp_path)) as place:
        directory = place.path(".")
        assert directory.stat().st_mode & 0o777 == 0o700
        place.start("sleeper", ("sleep", "60"))
        pid = pid_of(directory, "sleeper")
        assert place.exit_code("sleeper") is None
    assert not directory.exists()
    deadline = time.monotonic() + 10
    while is_alive(pid):  # a killed process takes a moment to exit on a busy machine
        assert time.monotonic() < deadline
        time.sleep(0.02)


def test_runs_commands_and_copies_files(here: LocalHost, tmp_path: Path) -> None:
    program = tmp_path / "program"
    program.write_text('#!/bin/sh\necho "$WHO: $(cat "$1")"\n')
    with host_scratch(here, 0, str(tmp_path)) as place:
        there = place.add_file(program)
        secret = place.write("secret", b"it is")
        assert secret.stat().st_mode & 0o777 == 0o600
        assert place.run((there, secret), seconds=10, environment={"WHO": "me and you"}) == "me and you: it is\n"
        with pytest.raises(Rejected, match="exited with code 3") as error:
            place.run(("sh", "-c", "echo no >&2; exit 3"), seconds=10)
        assert error.value.output == "no"


def test_exited_process_reports_its_log(here: LocalHost, tmp_path: Path) -> None:
    with host_scratch(here, 0, str(tmp_path)) as place:
        place.start("etcd", ("sh", "-c", "echo the disk is broken; exit 1"))
        pid_of(place.path("."), "etcd")
        with pytest.raises(Unproven, match="etcd exited with code 1 on the restored data") as error:
            wait_until_ready(place, "etcd", lambda: False, seconds=30)
        assert error.value.output == "the disk is broken"


def test_ports_are_free_and_differ(here: LocalHost, tmp_path: Path) -> None:
    with host_scratch(here, 0, str(tmp_path)) as place:
        ports = place.ports(3)
    assert len(set(ports)) == 3
    assert all(LOWEST_PORT <= port <= HIGHEST_PORT for port in ports)


def test_nothing_starts_without_free_space(here: LocalHost, tmp_path: Path) -> None:
    with pytest.raises(CommandFailed, match="checking the backup needs"), host_scratch(here, 2**60, str(tmp_path)):
        pass
    assert list(tmp_path.iterdir()) == []


MACHINE_ERRORS = {
    "another architecture": (b"\x7fELF\0\0\0\0", 0o700),
    "not executable": (b"#!/bin/sh\n", 0o600),
    "killed": (b"#!/bin/sh\nkill -KILL $$\n", 0o700),
    "disk full": (b"#!/bin/sh\necho 'write db: no space left on device' >&2; exit 1\n", 0o700),
}


@pytest.mark.parametrize("remote", [False, True], ids=["here", "on a host"])
@pytest.mark.parametrize("case", MACHINE_ERRORS)
def test_machine_errors_are_not_blamed_on_the_backup(here: LocalHost, tmp_path: Path, case: str, remote: bool) -> None:
    program = tmp_path / "etcdutl"
    program.write_bytes(MACHINE_ERRORS[case][0])
    program.chmod(MACHINE_ERRORS[case][1])
    with host_scratch(here, 0, str(tmp_path)) as on_host:
        place = on_host if remote else LocalScratch(tmp_path)
        assert why_not_runnable(place, program)
        with pytest.raises(CommandFailed):  # not BackupDamaged
            require_snapshot(place, program, tmp_path / "etcd.db", Mock())
        place.start("etcd", (program,))
        with pytest.raises(CommandFailed, match="etcd exited"):  # not Unproven
            wait_until_ready(place, "etcd", lambda: False, seconds=30)
        place.stop()
