"""Drill reports for users, CI systems and monitoring."""

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.drills.reports.junit import junit
from kbootstrap.drills.reports.metrics import metrics
from kbootstrap.drills.reports.page import html
from kbootstrap.drills.reports.terminal import terminal
from kbootstrap.drills.reports.text import describe_writes, format_duration
from kbootstrap.drills.results.result import DrillResult, EventKind, TimelineEvent, Verdict
from kbootstrap.drills.results.serialization import as_value
from tests.support.drills.examples import FAULT, cut_short, leader, lossy, refused, result, shown, suite
from tests.support.probes.markup import parsed

HOSTILE = "<script>alert('x')</script>"
HERE = Path(__file__).parent


def hostile() -> DrillResult:
    """A result with markup in every text field."""
    made = result()
    moments = tuple(replace(moment, text=HOSTILE, host=HOSTILE) for moment in made.moments)
    measured = tuple(replace(one, detail=HOSTILE) for one in made.measured)
    return replace(
        made, title=HOSTILE, problems=(HOSTILE,), remarks=(HOSTILE,), notes=(HOSTILE,), hosts=(HOSTILE,),
        setting={HOSTILE: HOSTILE}, moments=moments, measured=measured,
    )  # fmt: skip


def test_a_terminal_shows_a_line_for_each_drill() -> None:
    output = shown(terminal(suite()))
    for words in (
        "✓ vip-power-off",
        "reads 1.40 s (3 s)",
        "writes 2.10 s (5 s)",
        "24.5 s",
        "requests no outage (none)",
        "another scheduler leads 16.2 s (20 s)",
        "- etcd-leader-kill: the cluster is degraded: cp3: etcd.service is stopped",
        "! partition: it was interrupted 4 s after the fault",
        "✗ vip-handover: reads: 3.40 s; 3 s are allowed",
        "2 passed, 2 failed, 1 refused, 1 cut short; 2 acknowledged writes are lost",
    ):
        assert words in output


def test_terminal_markup_is_escaped() -> None:
    assert "[red]" in shown(terminal([replace(result(), problems=("[red]",), remarks=("[/]",), notes=("[/]",))]))


def test_notes_are_shown_only_for_a_single_drill() -> None:
    annotated = replace(result(), remarks=("mind this",), notes=("as ever",))
    assert "as ever" in shown(terminal([annotated]))
    assert "mind this" in shown(terminal([annotated, annotated]))
    assert "as ever" not in shown(terminal([annotated, annotated]))


def test_summary_of_acknowledged_writes() -> None:
    assert describe_writes([refused()]) == ""
    assert re.fullmatch(r"no acknowledged write of [\d,]+ is lost", describe_writes([result(), refused()]))
    assert describe_writes([result(), lossy()]) == "2 acknowledged writes are lost"
    restored = describe_writes([replace(lossy(), excused=2)])
    assert restored.endswith("is lost, except 2 newer than the restored backup")
    assert describe_writes([replace(lossy(), excused=1)]) == "1 acknowledged writes are lost"
    seen = result().seen
    assert seen is not None
    unread = replace(result(), seen=replace(seen, ledgers=(replace(seen.ledgers[0], problem="gone"),)))
    assert describe_writes([unread]) == "cannot determine whether acknowledged writes are lost: the API: gone"


@pytest.mark.parametrize(("seconds", "words"), [(None, "-"), (0.0, "0.00 s"), (1.234, "1.23 s"), (71.28, "71.3 s")])
def test_durations(seconds: float | None, words: str) -> None:
    assert format_duration(seconds) == words


def test_junit_can_be_read_back() -> None:
    root = ElementTree.fromstring(junit(suite()))
    (cases,) = root
    assert (cases.get("tests"), cases.get("failures"), cases.get("errors")) == ("6", "2", "2")
    by_name = {case.get("name"): case for case in cases}
    assert by_name["vip-power-off"].find("failure") is None
    assert "writes: 2.10 s (allowed: 5 s)" in (by_name["vip-power-off"].findtext("system-out") or "")
    failure = by_name["vip-handover"].find("failure")
    assert failure is not None
    assert failure.get("message") == "reads: 3.40 s; 3 s are allowed"
    for name in ("etcd-leader-kill", "partition"):
        assert by_name[name].find("error") is not None


@given(st.text(), st.sampled_from(Verdict))
def test_junit_accepts_any_host_output(text: str, verdict: Verdict) -> None:
    ElementTree.fromstring(junit([replace(refused(), problems=(text, text), title=text, verdict=verdict)]))


def test_metrics_match_the_golden_file() -> None:
    older = result(reads=0.5, writes=0.5, day=-1)
    assert metrics([*suite(), older]) == (HERE / "metrics.prom").read_text()


@given(st.text())
def test_metrics_quote_names(name: str) -> None:
    lines = [line for line in metrics([replace(refused(), cluster=name)]).split("\n") if not line.startswith("#")]
    assert lines[-1] == ""
    label = re.compile(
        r'kbootstrap_drill_\w+\{cluster="((?:[^"\\\n]|\\["\\n])*)",drill="etcd-leader-kill"\} [\d.+eInf-]+'
    )
    assert all(label.fullmatch(line) for line in lines[:-1])


@pytest.mark.parametrize("results", [suite(), [result()], [refused()], [cut_short()], [hostile(), leader()]])
def test_the_page_is_valid_and_escaped(results: Sequence[DrillResult]) -> None:
    page = html(results)
    assert parsed(page).seen.count("script") == 1
    text = page.decode()
    for outside in ("http://", "https://", "src=", "@import", "url(", "<link"):
        assert outside not in text


def test_the_page_describes_the_drill() -> None:
    text = html(suite()).decode()
    for words in (
        "Failover drills · demo",
        "2 passed, 2 failed, 1 refused, 1 cut short; 2 acknowledged writes are lost",
        "198.18.0.100 from cp1 to cp2",
        "+1.01 s",
        "vip moved (cp2)",
        "recovery time",
        "etcd on cp2",
        "lost: write-kept-0000000, write-kept-0000001",
        "12 ms",
        "keepalived",
        "198.18.0.100:6443: connection refused",
        "the cluster is degraded: cp3: etcd.service is stopped",
    ):
        assert words in text, words
    assert re.search(r'</span></td><td>cp1</td><td>.*</td><td class="when">[\d.]+ s</td>', text, re.DOTALL)


def test_the_page_zooms_in_on_the_fault() -> None:
    text = html([result()]).decode()
    assert text.count('<svg class="line"') == 2
    close, whole = re.findall(r'data-began="([\d.-]+)" data-seconds="([\d.]+)"', text)
    assert (float(close[0]), float(close[1])) == (-2.0, 10.0)
    assert (float(whole[0]), float(whole[1])) == (-12.0, 40.0)
    assert "−1 s</text>" in text  # noqa: RUF001 - a minus sign


def test_identical_events_from_several_hosts_are_merged() -> None:
    moment = TimelineEvent(FAULT + 0.7, EventKind.LEADER, "etcd follows cp2 (term 5)", "cp2")
    annotated = (
        moment,
        replace(moment, at=FAULT + 0.71, host="cp3"),
        replace(moment, text="kube-scheduler leads here"),
    )
    text = html([replace(result(), moments=(*result().moments, *annotated))]).decode()
    for words in (">etcd follows cp2 (term 5)</text>", ">kube-scheduler leads here (cp2)</text>"):
        assert text.count(words) == 2  # in the zoomed and in the full view
    later = replace(moment, at=FAULT + 20.0)
    text = html([replace(result(), moments=(*result().moments, *annotated, later))]).decode()
    assert text.count(">etcd follows cp2 (term 5) (cp2)</text>") == 1


def test_settings_that_differ_are_shown_with_their_drill() -> None:
    other = replace(leader(), setting={**leader().setting, "VRRP interval": "1 s"})
    text = html([result(), other]).decode()
    assert text.count("1.36.4") == 1
    assert text.count("Only in this drill") == 1


def test_the_method_is_explained_once_and_names_a_column() -> None:
    text = html([refused(), result(), leader()]).decode()
    (column,) = re.findall(r"“(\w+)” counts requests", text)
    assert f"<th>{column.lower()}</th>" in text


def test_a_page_is_small() -> None:
    assert len(html([result()])) < 200_000


def test_json_output() -> None:
    first, *_, cut = json.loads(json.dumps([as_value(result()), as_value(cut_short())]))
    assert (first["verdict"], first["outage"], first["recovery"]) == ("passed", 2.1, 24.5)
    assert first["moments"][2] == {"at": 12.0, "kind": "fault", "text": "power off", "host": "cp1"}
    assert first["probes"][0]["outages"] == [{"began": 12.0, "seconds": 1.4, "failed": 70}]
    assert (cut["outage"], cut["recovery"]) == (None, None)
