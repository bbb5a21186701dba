"""Verdicts and remarks of a drill, beyond its measured outages."""

from dataclasses import replace

import pytest

from kbootstrap.drills.model.measure import EDGE, READS, no_failures, outage
from kbootstrap.drills.results.result import EventKind, Verdict
from kbootstrap.drills.run.state import evaluate, format_error
from kbootstrap.errors import CommandFailed, HostsFailed
from kbootstrap.probes.ledger import ReadBack as Reading
from kbootstrap.probes.recording import ProberStats
from kbootstrap.probes.spec import object_name
from tests.support.drills.stage import Stage, drill, observation, track


def test_an_outage_that_the_prober_may_have_made_is_not_measured() -> None:
    stage = Stage()
    state = stage.state(drill(lambda _ctx: None, outage("requests", 2, *READS)))  # type: ignore[arg-type,return-value]
    stage.timeline.note(EventKind.FAULT, "x", at=5.0)
    seen = observation(track("api-new", [1.0, 4.9, 9.0], [5.5]))
    for unsent, late, verdict in (
        (0, 0.5, Verdict.FAILED),
        (300, 3.0, Verdict.NOT_MEASURED),
        (300, 1.1, Verdict.FAILED),  # over the limit even without the delay
    ):
        state.problems, state.observation = [], replace(seen, account=ProberStats(unsent=unsent, late=late))
        result = evaluate(state)
        assert result.verdict is verdict
        assert ("too busy" in " ".join(result.problems)) == (verdict is Verdict.NOT_MEASURED)


@pytest.mark.parametrize("load", [0.1, 9999.0])
def test_an_exceeded_budget_names_an_overloaded_machine(monkeypatch: pytest.MonkeyPatch, load: float) -> None:
    monkeypatch.setattr("os.getloadavg", lambda: (load, 0, 0))
    stage = Stage()
    state = stage.state(drill(lambda _ctx: None, outage("requests", 2, *READS)))  # type: ignore[arg-type,return-value]
    stage.timeline.note(EventKind.FAULT, "x", at=5.0)
    state.observation = observation(track("api-new", [1.0, 4.9, 9.0], [5.5]))
    result = evaluate(state)
    assert (result.verdict, "load average" in "".join(result.remarks)) == (Verdict.FAILED, load > 1)


def test_applications_that_never_responded_are_skipped() -> None:
    stage = Stage()
    applications = outage("applications by name", 2, *EDGE)
    state = stage.state(drill(lambda _ctx: None, no_failures(*READS), applications))  # type: ignore[arg-type,return-value]
    stage.timeline.note(EventKind.FAULT, "x", at=5.0)
    state.observation = observation(track("api-new", [1.0, 9.0]))
    result = evaluate(state)
    assert (result.verdict, [one.limit.what for one in result.measured]) == (Verdict.PASSED, ["requests"])
    assert result.remarks[0] == "applications by name: not measured, because none responded before the fault"


def test_allowed_losses_are_counted_whatever_the_verdict() -> None:
    stage = Stage()
    state = stage.state(drill(lambda _ctx: None, no_failures("write-new")))  # type: ignore[arg-type,return-value]
    stage.timeline.note(EventKind.FAULT, "x", at=5.0)
    written = track("write-new", [1.0, 2.0, 3.0], [6.0])
    seen = observation(written, ended=6.5)
    names = [object_name("write-new", serial) for serial in (1, 2)]
    state.observation = replace(seen, ledgers=(Reading("the API", 3, 0, 0, tuple(names)),))
    state.durable_until = 2.5
    result = evaluate(state)
    assert (result.verdict, result.excused) == (Verdict.FAILED, 1)
    assert any("1 acknowledged writes are not in the API" in problem for problem in result.problems)


def test_each_failed_host_reports_its_error() -> None:
    both = HostsFailed("2 hosts failed", [CommandFailed("no", host=host, output=f"{host}!") for host in ("cp1", "cp2")])
    assert format_error(both).splitlines() == ["2 hosts failed", "cp1: no", "cp1!", "cp2: no", "cp2!"]


def test_a_problem_keeps_the_output_and_the_hint_of_its_error():
    error = CommandFailed("the undo failed", host="cp2", output="no space left", hint="on the host: sh -x undo.sh")
    assert format_error(error) == "cp2: the undo failed\nno space left\non the host: sh -x undo.sh"
