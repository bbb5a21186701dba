"""The undo scripts, run in a local shell with a temporary directory and a fake systemd."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from kbootstrap.drills.run.arm import UNDO_SCRIPT, arm, arm_script, drill_marker, read_markers, run_undo
from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.facts.installed.drills import DIRECTORY, DrillMarker, DrillMarkerFile
from kbootstrap.shell import Script, sh
from tests.support.drills.stage import ARM, OWNER
from tests.support.fakes import FakeConnection

MARK = drill_marker(OWNER, "apiserver-kill")

FAKE_COMMAND = """\
#!/bin/sh
echo "$(basename "$0") $*" >>{log}
"""


class FakeHost:
    """A temporary directory in place of the host's, and commands that only log their calls."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory / "drill"
        self.log = directory / "log"
        self.log.touch()
        self.programs = directory / "bin"
        self.programs.mkdir()
        for name in ("systemctl", "systemd-run"):
            (self.programs / name).write_text(FAKE_COMMAND.format(log=self.log))
            (self.programs / name).chmod(0o755)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        text = script.replace(str(DIRECTORY), str(self.directory))
        path = f"{self.programs}:{os.environ['PATH']}"
        return subprocess.run(["sh"], input=text, text=True, capture_output=True, env={"PATH": path}, check=False)

    @property
    def calls(self) -> list[str]:
        return self.log.read_text().splitlines()


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    return FakeHost(tmp_path)


def undo(host: FakeHost, script: str = "") -> Script:
    return Script(script or f"echo undone >>{host.log}")


def what_systemd_runs(host: FakeHost) -> str:
    """The undo command of the timer. The log omits its quotes."""
    return next(call for call in host.calls if call.startswith("systemd-run")).partition("/bin/sh -c ")[2]


def test_arming_installs_the_undo_without_running_it(host: FakeHost) -> None:
    assert host.run(arm_script(undo(host), MARK, 90)).returncode == 0
    assert json.loads((host.directory / "mark.json").read_text())["drill"] == "apiserver-kill"
    _, call = host.calls
    assert call.startswith("systemd-run --quiet --collect --unit=kbootstrap-drill-undo --on-active=90s ")
    assert oct(host.directory.stat().st_mode & 0o777) == "0o700"


def test_the_timer_runs_the_undo_and_records_the_time(host: FakeHost) -> None:
    host.run(arm_script(undo(host), MARK, 90))
    assert host.run(what_systemd_runs(host)).returncode == 0
    assert "undone" in host.calls
    output = (host.directory / "mark.json").read_text() + (host.directory / "undone").read_text()
    mark = DrillMarkerFile().value(output.encode())
    assert mark is not None
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", mark.reverted_at)


def test_healing_runs_the_undo_once_and_cleans_up(host: FakeHost) -> None:
    host.run(arm_script(undo(host), MARK, 90))
    assert host.run(UNDO_SCRIPT).returncode == 0
    timer, service = (f"systemctl stop kbootstrap-drill-undo.{kind}" for kind in ("timer", "service"))
    assert host.calls[-3:] == [timer, "undone", service]
    assert not host.directory.exists()
    assert host.run(UNDO_SCRIPT).returncode == 0
    assert host.calls.count("undone") == 1


def test_a_failed_undo_stays_armed(host: FakeHost) -> None:
    host.run(arm_script(undo(host, "echo no quorum >&2; exit 7"), MARK, 90))
    failed = host.run(UNDO_SCRIPT)
    assert (failed.returncode, failed.stderr) == (1, "no quorum\n")
    assert (host.directory / "undo.sh").exists()


def test_systemd_retries_a_failed_undo(host: FakeHost) -> None:
    host.run(arm_script(undo(host, "exit 7"), MARK, 90))
    assert " --property=Restart=on-failure --property=RestartSec=10s " in host.calls[-1]
    assert host.run(what_systemd_runs(host)).returncode == 7
    assert not (host.directory / "undone").exists()


def test_healing_reports_that_the_timer_already_ran(host: FakeHost) -> None:
    host.run(arm_script(undo(host), MARK, 90))
    host.run(what_systemd_runs(host))
    assert host.run(UNDO_SCRIPT).stdout == "undone-by-itself\n"
    connections = {name: FakeConnection(name) for name in ("cp1", "cp2")}
    connections["cp1"].expect(UNDO_SCRIPT)
    connections["cp2"].expect(UNDO_SCRIPT, "undone-by-itself\n")
    assert run_undo(connections) == ("cp2",)


def test_rearming_clears_the_undone_marker(host: FakeHost) -> None:
    host.run(arm_script(undo(host), MARK, 90))
    (host.directory / "undone").write_text("2026-11-21T10:00:00Z\n")
    host.run(arm_script(undo(host), MARK, 90))
    assert not (host.directory / "undone").exists()


def test_a_host_without_a_marker() -> None:
    assert DrillMarkerFile().value(b"") is None
    assert DrillMarkerFile().value(b'{"half') is None


def test_several_hosts_at_once() -> None:
    hosts = {name: FakeConnection(name) for name in ("cp1", "cp2")}
    for one in hosts.values():
        one.expect(ARM)
        one.expect(UNDO_SCRIPT)
    arm(hosts, dict.fromkeys(hosts, sh(t"true")), MARK, 60)
    run_undo(hosts)
    assert [len(one.ran) for one in hosts.values()] == [2, 2]


def test_a_failure_to_arm_is_an_error() -> None:
    hosts = {"cp1": FakeConnection("cp1")}
    hosts["cp1"].expect(ARM, exit_code=1, stderr="Failed to start transient timer unit")
    with pytest.raises(CommandFailed, match="cannot schedule the automatic undo"):
        arm(hosts, {"cp1": sh(t"true")}, MARK, 60)


def test_markers_of_interrupted_drills_are_read_from_reachable_hosts() -> None:
    hosts = {name: FakeConnection(name) for name in ("cp1", "cp2", "cp3")}
    marked = json.dumps({"run": "r", "drill": "partition", "who": "me@there", "since": "now"})

    boundary = "0123456789abcdef"
    hosts["cp1"].expect(re.compile("(?s).*mark.json.*"), f"{marked}\n\x1e\n{boundary}\n")
    hosts["cp2"].expect(re.compile("(?s).*mark.json.*"), f"\x1e\n{boundary}\n")
    hosts["cp3"].expect(re.compile("(?s).*"), error=Unreachable("no route"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("secrets.token_hex", lambda _count: boundary)
        found = read_markers(hosts)
    assert found == {"cp1": DrillMarker("r", "partition", "me@there", "now")}
