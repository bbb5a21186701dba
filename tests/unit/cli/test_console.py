"""Progress display for long operations."""

import io
import json
import re
import sys
import time
from pathlib import Path

import pytest

from kbootstrap.cli.terminal import console, durations
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import QUIET, Output
from kbootstrap.events import PhaseFinished, PhaseStarted, Progress
from tests.unit.cli.terminal import Terminal


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """No recorded runs, and short progress intervals."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(console, "INTERVALS", (0.05, 60))
    return tmp_path / "kbootstrap" / "durations.json"


def test_progress_lines_are_periodic_without_a_terminal() -> None:
    out = io.StringIO()
    with show_progress(Output(out), "up demo") as emit:
        emit(PhaseStarted("etcd", "cp1"))
        emit(Progress("kubernetes 1.36.4", 0, None, "steps"))
        emit(Progress("kubernetes 1.36.4", 25, 100, "steps"))
        emit(Progress("kubelet 1.36.4", 10e6, 80e6))
        time.sleep(0.3)
        emit(PhaseFinished("etcd", "cp1", 2.0, 3))
    assert out.getvalue().splitlines() == [
        "… up demo, 0 s of about 8 min: cp1 etcd",
        "… kubernetes 1.36.4: building, 0 s of about 4 min, 25 / 100 packages",
        "… kubelet 1.36.4: 10 / 80 MB, 0 s",
        "✓ cp1          etcd              2.0 s  3 changes",
    ]


def test_a_quick_operation_prints_no_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(console, "INTERVALS", (60,))
    out = io.StringIO()
    with show_progress(Output(out), "status demo"):
        pass
    assert out.getvalue() == ""


def test_json_output_has_only_events() -> None:
    out = io.StringIO()
    with show_progress(Output(out), "up demo", json_lines=True) as emit:
        emit(PhaseStarted("etcd", "cp1"))
        time.sleep(0.2)
    assert [json.loads(line) for line in out.getvalue().splitlines()] == [
        {"event": "PhaseStarted", "phase": "etcd", "host": "cp1"}
    ]


def test_progress_is_live_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    out = Terminal()
    with show_progress(Output(out), "verify demo") as emit:
        emit(Progress("tests", 120, None, "steps"))
        time.sleep(1.3)
    assert "verify demo, 1 s of about 20 s" in out.getvalue()
    assert "120" in out.getvalue()


def test_estimates_come_from_recent_runs(state: Path) -> None:
    assert durations.expected_duration("up demo") == durations.ESTIMATES["up"]
    assert durations.expected_duration("upgrade demo") == durations.ESTIMATES["upgrade"]
    assert durations.expected_duration("update demo") is None
    durations.record_duration("up demo", 3)
    durations.record_duration("status demo", 1.5)
    assert not state.exists()
    for seconds in (500, 500, 500, 100, 60, 70, 110, 120):
        durations.record_duration("up demo", seconds)
    assert durations.expected_duration("up demo") == 100
    assert durations.expected_duration("up other") == durations.ESTIMATES["up"]


@pytest.mark.parametrize("damaged", ["", "[]", '{"up demo": 3}', '{"up demo": ["x"]}'])
def test_unreadable_durations_are_ignored(state: Path, damaged: str) -> None:
    state.parent.mkdir()
    state.write_text(damaged)
    assert durations.expected_duration("up demo") == durations.ESTIMATES["up"]
    durations.record_duration("up demo", 70)
    assert durations.expected_duration("up demo") == 70


def test_a_run_that_builds_uses_the_build_estimate() -> None:
    out = io.StringIO()
    with show_progress(Output(out), "up demo") as emit:
        emit(Progress("kubernetes 1.36.4", 25, 100, "steps"))
        time.sleep(0.2)
    assert "… up demo, 0 s of about 8 min" in out.getvalue()


def test_builds_are_recorded_but_waits_are_not(state: Path) -> None:
    durations.record_duration("building etcd 3.6.16", 30)
    with show_progress(Output(io.StringIO())) as emit:
        emit(Progress("waited", 0, None, "steps"))
        emit(Progress("waited", 1, 1, "steps"))
    assert list(json.loads(state.read_text())) == ["building etcd 3.6.16"]


@pytest.mark.parametrize("json_lines", [False, True])
def test_quiet_suppresses_progress(json_lines: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr("sys.stdout", Terminal())
    QUIET.set(True)
    try:
        with show_progress(Output(), "up demo", json_lines=json_lines) as emit:
            emit(PhaseStarted("etcd", "cp1"))
            time.sleep(0.2)
            emit(PhaseFinished("etcd", "cp1", 2.0, 3))
    finally:
        QUIET.set(False)
    assert sys.stdout.getvalue() == ""  # type: ignore[attr-defined]


@pytest.mark.parametrize(("json_lines", "shown"), [(False, "etcd-in-sync"), (True, "in-step")])
def test_only_json_has_the_released_name_of_a_phase(json_lines, shown):
    text = io.StringIO()
    with show_progress(Output(text), "restore", json_lines=json_lines) as emit:
        emit(PhaseStarted("in-step", "cp1"))
        emit(PhaseFinished("in-step", "cp1", 1.0, 1))
    assert set(re.findall("in-step|etcd-in-sync", text.getvalue())) == {shown}
