"""The probe report as a self-contained HTML file, about 100 kB whether the run took ten minutes or hours."""

from dataclasses import dataclass

from kbootstrap.probes.recording import ProberStats
from kbootstrap.probes.reports.drawing import ChartEvent, Drawing
from kbootstrap.probes.reports.report import Report, milliseconds, passed_checks, probe_cells
from kbootstrap.probes.reports.summary import ProbeSummary, spans_at
from kbootstrap.render.renderer import render

MAX_FAILURES = 400
"""The maximum number of rows in the failure table; the JSON report lists all failures."""


@dataclass(frozen=True, slots=True)
class Row:
    """A probe's row in the statistics table of the HTML report."""

    name: str
    cells: tuple[str, ...]
    failed: bool


@dataclass(frozen=True, slots=True)
class FailureRow:
    """A failed request's row in the HTML report. `during` lists the phases that were running at that time."""

    at: str
    probe: str
    after: str
    reason: str
    during: str


@dataclass(frozen=True, slots=True)
class Page:
    """The template context of the HTML probe report."""

    title: str
    verdict: str
    unnoticed: bool
    started: str
    facts: tuple[tuple[str, str], ...]
    problems: tuple[str, ...]
    proofs: tuple[str, ...]
    remarks: tuple[str, ...]
    rows: tuple[Row, ...]
    failures: tuple[FailureRow, ...]
    failures_left_out: int
    drawn: Drawing
    seconds: float
    prober: str


def html(report: Report) -> bytes:
    """Render the probe report as a self-contained HTML file."""
    seen, summary = report.seen, report.summary
    failures = _failures(report)
    resolution = [("Resolution", f"{summary.resolution:.2f} s")] if summary.resolution else []
    page = Page(
        title=report.title,
        verdict=report.verdict,
        unnoticed=summary.unnoticed,
        started=f"{seen.started:%Y-%m-%d %H:%M:%S} UTC",
        facts=(*report.facts, *resolution),
        problems=summary.problems,
        proofs=tuple(passed_checks(summary)),
        remarks=summary.remarks,
        rows=tuple(row_of(probe) for probe in summary.probes),
        failures=tuple(failures[:MAX_FAILURES]),
        failures_left_out=max(0, len(failures) - MAX_FAILURES),
        drawn=Drawing.of(seen, summary.probes, [ChartEvent(mark.at, mark.text) for mark in seen.marks]),
        seconds=round(summary.seconds, 3),
        prober=describe_prober(summary.account),
    )
    return render("probes/report.html.j2", page)


def describe_prober(account: ProberStats) -> str:
    """Describe the prober's own CPU usage and lag."""
    return f"{account.cpu:.0%} of a core, at most {milliseconds(account.late)} behind schedule"


def row_of(probe: ProbeSummary) -> Row:
    """Format a probe's statistics as a table row."""
    return Row(probe.name, probe_cells(probe), bool(probe.failed))


def _failures(report: Report) -> list[FailureRow]:
    """List the failures of all probes in chronological order."""
    seen = report.seen
    found = sorted(
        ((failure, probe.name) for probe in report.summary.probes for failure in probe.failures),
        key=lambda pair: pair[0].began,
    )
    return [
        FailureRow(
            at=f"{failure.began - seen.began:.3f} s",
            probe=name,
            after=milliseconds(failure.seconds),
            reason=failure.reason,
            during=", ".join(f"{span.host}: {span.phase}" for span in spans_at(seen.spans, failure.began)),
        )
        for failure, name in found
    ]
