"""Progress display for long operations."""

import io
import json
import re
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from kbootstrap.cli.terminal import console
from kbootstrap.cli.terminal import console as durations
from kbootstrap.cli.terminal.console import _elapsed, show_progress
from kbootstrap.cli.terminal.output import QUIET, Output
from kbootstrap.events import PhaseFinished, PhaseStarted, Progress
from tests.support.terminal import Terminal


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
        emit(Progress("kubernetes 1.36.4", 25, 100, "steps", activity="building"))
        emit(Progress("etcd 3.6.18", 0, None, "steps", activity="waiting"))
        emit(Progress("tests", 3, 9, "steps"))
        emit(Progress("kubelet 1.36.4", 10e6, 80e6))
        time.sleep(0.3)
        emit(PhaseFinished("etcd", "cp1", 2.0, 3))
    assert out.getvalue().splitlines() == [
        "… up demo, 0 s: cp1 etcd",
        "… kubernetes 1.36.4: building, 25 / 100 packages, 0 s",
        "… etcd 3.6.18: waiting, 0 s",
        "… tests: 3 / 9, 0 s",
        "… kubelet 1.36.4: 10 / 80 MB, 0 s",
        "✓ cp1          etcd              2.0 s  3 changes",
    ]


def test_a_phase_that_does_not_count_its_changes_claims_no_number() -> None:
    out = io.StringIO()
    with show_progress(Output(out), "rotate demo") as emit:
        emit(PhaseFinished("re-encrypt", "cp1", 2.0))
    assert "✓ cp1          re-encrypt        2.0 s  done" in out.getvalue().splitlines()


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
    durations.record_duration("verify demo", 20)
    with show_progress(Output(out), "verify demo") as emit:
        emit(Progress("tests", 120, None, "steps"))
        time.sleep(1.3)
    assert "verify demo, 1 s of about 20 s" in out.getvalue()
    assert "120" in out.getvalue()


def test_an_estimate_that_has_passed_is_not_shown() -> None:
    assert (_elapsed(20, 45), _elapsed(780, 45)) == ("20 s of about 45 s", "13 min")


def test_estimates_come_from_recent_runs(state: Path) -> None:
    assert durations.expected_duration("up demo") is None
    durations.record_duration("status demo", 1.5)
    assert not state.exists()
    for seconds in (500, 500, 500, 100, 60, 70, 110, 120, 3):
        durations.record_duration("up demo", seconds)
    assert durations.expected_duration("up demo") == 100
    assert durations.expected_duration("up other") is None


@pytest.mark.parametrize("damaged", ["", "[]", '{"up demo": 3}', '{"up demo": ["x"]}'])
def test_unreadable_durations_are_ignored(state: Path, damaged: str) -> None:
    state.parent.mkdir()
    state.write_text(damaged)
    assert durations.expected_duration("up demo") is None
    durations.record_duration("up demo", 70)
    assert durations.expected_duration("up demo") == 70


def test_a_build_has_no_estimate_and_does_not_count_its_wait(monkeypatch) -> None:
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(console, "time", clock)
    durations.record_duration("up demo", 45)
    with show_progress(Output(io.StringIO()), "up demo") as emit:
        emit(Progress("etcd", 0, None, "steps", activity="waiting"))
        clock.monotonic = lambda: 750
        emit(Progress("etcd", 25, 100, "steps", activity="building"))
        clock.monotonic = lambda: 780
        assert [*emit.__self__.lines()] == ["… up demo, 13 min", "… etcd: building, 25 / 100 packages, 30 s"]
    assert durations.expected_duration("up demo") == 45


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
