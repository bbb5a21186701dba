"""A stored result of a real drill: the leader of three etcd members was killed, on two shared cores."""

import json
from pathlib import Path

import pytest
from rich.console import Console

from kbootstrap.drills.reports.junit import junit
from kbootstrap.drills.reports.page import html
from kbootstrap.drills.reports.terminal import terminal
from kbootstrap.drills.results.history import histories
from kbootstrap.drills.results.result import DrillResult, EventKind, Verdict
from kbootstrap.drills.results.serialization import as_value
from kbootstrap.drills.results.store import load_run
from tests.support.probes.markup import parsed

DIRECTORY = Path(__file__).parent / "recorded"


@pytest.fixture
def recorded() -> DrillResult:
    (found,) = load_run(DIRECTORY, "latest")
    return found


def test_the_stored_result_round_trips(recorded: DrillResult) -> None:
    (file,) = DIRECTORY.glob("*.json")
    kept = json.loads(file.read_text())
    newer = {
        "series": "",
        "interval": 0.1,
        "resolution": None,
        "possible": True,
        "felt": None,
        "excused": 0,
        "notes": [],
        "seen": kept["seen"] | {"unclear": ""},
    }  # fields that were added after it was stored
    assert json.loads(json.dumps(as_value(recorded))) == kept | newer
    assert (recorded.drill, recorded.verdict, recorded.hosts) == ("etcd-leader-kill", Verdict.PASSED, ("cp2",))
    assert recorded.seen is not None
    assert [reading.where for reading in recorded.seen.ledgers] == [
        "the API",
        "etcd on cp1",
        "etcd on cp2",
        "etcd on cp3",
    ]


def test_reports(recorded: DrillResult) -> None:
    text = html([recorded]).decode()
    parsed(text.encode())
    leader = next(moment for moment in recorded.moments if moment.kind is EventKind.LEADER)
    for words in ("passed; no acknowledged write of 424 is lost", leader.text, "election", "500 ms", "all present"):
        assert words in text
    console = Console(width=120, record=True, file=open("/dev/null", "w"))  # noqa: SIM115, PTH123
    console.print(terminal([recorded]))
    assert "writes 0.99 s (2 s)" in console.export_text()
    assert 'failures="0" errors="0"' in junit([recorded])


def test_availability(recorded: DrillResult) -> None:
    (history,) = histories([recorded])
    available = history.availability(1)
    assert available is not None
    assert history.mttr == pytest.approx(1.008, abs=1e-3)
    assert 7.4 < available.nines < 7.5
