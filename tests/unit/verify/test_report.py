"""Reports as text, JUnit XML and JSON."""

import json
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console

from kbootstrap.errors import InvalidInput
from kbootstrap.verify.reports.junit import junit
from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus, Reason, Report
from kbootstrap.verify.reports.summary import summary
from kbootstrap.verify.verification import scope
from tests.support.verify.world import recorded_cluster

FAILED = CaseOutcome(
    "cp1",
    "sockets",
    "test_port[etcd, 2379]",
    "The port [is] listened on: etcd, 2379",
    OutcomeStatus.FAILED,
    0.25,
    Reason("port 2379 of etcd", "127.0.0.1", "nothing", "ss --listening", "line 1\nline 2"),
)
PASSED = CaseOutcome("cp1", "etcd", "test_healthy", "The member answers", OutcomeStatus.PASSED, 0.5)
SKIPPED = CaseOutcome("live", "network", "test_dns", "DNS works", OutcomeStatus.SKIPPED, 0.0, Reason("there is no pod"))
REPORT = Report("demo", (FAILED, PASSED, SKIPPED), 3.0, ("Something was left out.",))


def rendered(report: Report, *, verbose: bool = False) -> str:
    console = Console(width=200, record=True, file=open("/dev/null", "w"))  # noqa: SIM115, PTH123
    for line in summary(report, verbose=verbose):
        console.print(line, highlight=False)
    return console.export_text()


def test_the_summary_shows_expected_and_found() -> None:
    text = rendered(REPORT)
    for part in (
        "cp1",
        "sockets 1 of 1 failed",
        "etcd 1",
        "The port [is] listened on: etcd, 2379",
        "expected:  127.0.0.1",
        "found:     nothing",
        "command:   ss --listening",
        "line 2",
        "Something was left out.",
        "1 of 2 tests failed, 1 skipped (3.0 s).",
    ):
        assert part in text
    assert "The member answers" not in text


def test_verbose_lists_every_test_and_skip_reason() -> None:
    text = rendered(REPORT, verbose=True)
    assert "The member answers" in text
    assert "DNS works (there is no pod)" in text


def test_an_empty_report_is_not_a_success() -> None:
    assert not Report("demo", (), 0.0).ok
    assert "No tests were run" in rendered(Report("demo", (), 0.0))
    assert Report("demo", (PASSED, SKIPPED), 0.0).ok


def test_junit() -> None:
    root = ElementTree.fromstring(junit(REPORT))
    suites = {suite.get("name"): suite for suite in root}
    assert suites["cp1"].attrib | {"time": ""} == {
        "name": "cp1",
        "tests": "2",
        "failures": "1",
        "errors": "0",
        "skipped": "0",
        "time": "",
    }
    case = suites["cp1"][0]
    assert case.get("classname") == "cp1.sockets"
    failure = case.find("failure")
    assert failure is not None
    assert failure.text is not None
    assert "found: nothing" in failure.text
    assert suites["live"][0].find("skipped") is not None


@given(st.text())
def test_junit_is_valid_for_any_host_output(output: str) -> None:
    broken = CaseOutcome("cp1", "x", "t", output, OutcomeStatus.FAILED, 0.0, Reason(output, output=output))
    ElementTree.fromstring(junit(Report(output, (broken,), 0.0)))


@given(st.text())
def test_the_summary_renders_any_host_output(output: str) -> None:
    broken = CaseOutcome(
        "cp1", "x", "t", output, OutcomeStatus.FAILED, 0.0, Reason(output, output, output, output, output)
    )
    rendered(Report("demo", (broken,), 0.0, (output,)), verbose=True)


def test_json() -> None:
    value = json.loads(json.dumps(REPORT.as_json()))
    assert (value["ok"], value["counts"]) == (False, {"passed": 1, "failed": 1, "skipped": 1})
    assert value["outcomes"][0]["finding"]["found"] == "nothing"


def test_a_limit_skips_cluster_wide_tests() -> None:
    cluster = recorded_cluster()
    limited = scope(cluster, ("worker",))
    assert [host.name for host in limited.hosts] == ["w1"]
    assert not limited.cluster
    assert not limited.live
    assert limited.left_out


def test_options_that_select_no_tests_are_rejected() -> None:
    cluster = recorded_cluster()
    with pytest.raises(InvalidInput):
        scope(cluster, (), hosts=False, live=False)
    with pytest.raises(InvalidInput):
        scope(cluster, ("cp1",), hosts=False)
    with pytest.raises(InvalidInput, match="cp9"):
        scope(cluster, ("cp9",))


def test_scopes() -> None:
    cluster = recorded_cluster()
    whole, hosts_only, live_only = scope(cluster, ()), scope(cluster, (), live=False), scope(cluster, (), hosts=False)
    assert (whole.cluster, whole.live, len(whole.hosts), whole.left_out) == (True, True, 2, ())
    assert (hosts_only.cluster, hosts_only.live) == (True, False)
    assert (live_only.cluster, live_only.live, live_only.hosts) == (False, True, ())


def test_of_many_hosts_only_those_with_failures_are_named() -> None:
    report = Report("demo", (*(replace(PASSED, subject=f"w{n}") for n in range(999)), FAILED, SKIPPED), 3.0)
    assert rendered(report).splitlines()[:3] == [
        "✓ 999 hosts pass all their tests",
        "✗ cp1   sockets 1 of 1 failed",
        "- live  network -",
    ]
    assert "w998" in rendered(report, verbose=True)


def test_a_test_that_fails_on_many_hosts_is_explained_once() -> None:
    report = Report("demo", tuple(replace(FAILED, subject=f"w{n}") for n in range(200)), 3.0)
    text = rendered(report)
    assert text.splitlines()[0] == "✗ w0, w1, w2, w3, w4, w5, w6, w7, w8, w9 and 190 more  sockets 1 of 1 failed"
    assert text.count("ss --listening") == 1
    assert "also on:   w1, w2, w3, w4, w5, w6, w7, w8, w9, w10 and 189 more" in text
    assert rendered(report, verbose=True).count("ss --listening") == 200


def test_a_live_test_that_fails_for_many_nodes_is_explained_once() -> None:
    hosts = [replace(PASSED, subject=f"w{n}") for n in range(200)]
    live = [replace(FAILED, subject="live", test=f"test_runs[w{n}]", title=f"It runs: w{n}") for n in range(3)]
    text = rendered(Report("demo", (*hosts, *live), 3.0))
    assert text.count("It runs") == 1
    assert "also on:   w1, w2\n" in text
