"""The report of a probe run: as JSON, for a terminal, and as an HTML file (see `page`)."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Self

from rich.console import Group, RenderableType
from rich.markup import escape
from rich.table import Table

from kbootstrap.formats import to_value
from kbootstrap.grouping import grouped
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports.summary import NOT_MEASURED, ProbeSummary, Summary, phases_at, summarize

DIGITS = 6
"""Decimal places for seconds; measurements are no more precise."""

SHOWN = 5
"""The number of failure reasons per probe that the terminal report shows."""


@dataclass(frozen=True, slots=True)
class Report:
    """The title and results of a probe run. `facts` are name-value pairs to display, such as the cluster's versions."""

    title: str
    facts: tuple[tuple[str, str], ...]
    seen: Observation
    summary: Summary

    @classmethod
    def of(cls, title: str, facts: Sequence[tuple[str, str]], observation: Observation) -> Self:
        return cls(title, tuple(facts), observation, summarize(observation))

    @property
    def verdict(self) -> str:
        """One sentence that says how many requests failed or, if none did, names any other problem."""
        summary = self.summary
        if summary.unnoticed and summary.failed:
            return f"{summary.failed:,} of {summary.requests:,} requests failed, all from a pod; no budget is exceeded"
        if summary.unnoticed:
            return f"no failed requests: {summary.requests:,} in {summary.seconds:.0f} s"
        if summary.failed and self.seen.unclear:
            return f"{NOT_MEASURED}: {summary.failed:,} of {summary.requests:,} requests failed on busy machines"
        if summary.failed:
            return f"{summary.failed:,} of {summary.requests:,} requests failed in {summary.seconds:.0f} s"
        return f"none of {summary.requests:,} requests failed in {summary.seconds:.0f} s, but {summary.problems[0]}"


def as_json(report: Report) -> str:
    """Serialize the report without individual successful requests. Times are seconds since the start."""
    observation, summary = report.seen, report.summary
    value = {
        "kind": "kbootstrap-probes/v1",
        "title": report.title,
        "facts": dict(report.facts),
        "started": observation.started.isoformat(timespec="seconds"),
        "seconds": round(summary.seconds, 3),
        "unnoticed": summary.unnoticed,
        "problems": summary.problems,
        "remarks": summary.remarks,
        "resolution": summary.resolution,
        "probes": [_probe(probe, observation) for probe in summary.probes],
        "ledgers": [{**to_value(verdict), "good": verdict.good} for verdict in summary.ledgers],
        "replicas": to_value(summary.replicas),
        "phases": [
            {
                **to_value(span),
                "began": round(span.began - observation.began, 3),
                "ended": round(span.ended - observation.began, 3),
            }
            for span in observation.spans
        ],
        "marks": [{"at": round(mark.at - observation.began, 3), "text": mark.text} for mark in observation.marks],
        "prober": to_value(summary.account),
    }
    return json.dumps(value, indent=2)


def probe_value(probe: ProbeSummary, began: float) -> dict[str, Any]:
    """Convert a probe's totals and outages to a JSON value. Times are seconds since `began`."""
    return {
        "name": probe.name,
        "requests": probe.requests,
        "failed": probe.failed,
        "moved": probe.retried,
        "latency": {"p50": probe.median, "p99": probe.p99, "max": probe.longest},
        "silence": {"began": round(probe.silence_began - began, DIGITS), "seconds": round(probe.silence, DIGITS)},
        "outages": [
            {
                "began": round(outage.began - began, DIGITS),
                "seconds": round(outage.seconds, DIGITS),
                "failed": outage.failed,
            }
            for outage in probe.outages
        ],
    }


def _probe(probe: ProbeSummary, observation: Observation) -> dict[str, Any]:
    def since(at: float) -> float:
        return round(at - observation.began, DIGITS)

    return {
        **probe_value(probe, observation.began),
        "failures": [
            {
                "at": since(failure.began),
                "seconds": failure.seconds,
                "reason": failure.reason,
                "maybe_carried_out": failure.maybe_executed,
                "during": phases_at(observation.spans, failure.began),
            }
            for failure in probe.failures
        ],
        "moves": [{"at": since(move.began), "seconds": move.seconds, "reason": move.reason} for move in probe.retries],
    }


def terminal(report: Report) -> RenderableType:
    """Render a probe report for a terminal: the verdict, a table of the probes, and the findings."""
    color = "green" if report.summary.unnoticed else "red"
    table = Table(box=None, pad_edge=False, collapse_padding=True)
    table.add_column("probe", no_wrap=True)
    for column in ("requests", "failed", "retried", "p50", "p99", "max", "max gap", "outage"):
        table.add_column(column, justify="right")
    for probe in report.summary.probes:
        requests, failed, *others, outage = probe.cells
        red = "[red]{}[/]" if probe.failed else "{}"
        table.add_row(escape(probe.name), requests, red.format(failed), *others, red.format(outage))
    return Group(f"[bold {color}]{escape(report.verdict)}[/]", table, *_lines(report))


def _lines(report: Report) -> Iterator[str]:
    yield from (f"[green]{escape(line)}[/]" for line in passed_checks(report.summary))
    yield from (f"[red]✗ {escape(problem)}[/]" for problem in report.summary.problems)
    yield from (f"[yellow]{escape(remark)}[/]" for remark in report.summary.remarks)
    if report.summary.resolution is not None:
        yield f"[dim]{format_resolution(report.summary.resolution)}[/]"
    for probe in report.summary.probes:
        for reason, count, first in reasons(probe)[:SHOWN]:
            yield f"  {escape(probe.name)} at {first - report.seen.began:+.2f} s: {escape(reason)} ({count:,} times)"


def format_resolution(seconds: float) -> str:
    """Format a measurement's time resolution as, for example, `resolution 0.02 s`."""
    return f"resolution {seconds:.2f} s"


def passed_checks(summary: Summary) -> Iterator[str]:
    """Yield a line for each passed check: no acknowledged write was lost, and enough replicas were always ready."""
    for verdict in summary.ledgers:
        if verdict.good:
            yield f"✓ all {verdict.acknowledged:,} acknowledged writes are in {verdict.where}"
    replicas = summary.replicas
    if replicas and replicas.wanted and replicas.lowest >= replicas.wanted:
        yield f"✓ the application always had {replicas.lowest} ready replicas or more; its budget is {replicas.wanted}"


def reasons(probe: ProbeSummary) -> list[tuple[str, int, float]]:
    """Return each failure reason with its count and first occurrence, most frequent first."""
    by_reason = grouped(probe.failures, lambda failure: failure.reason)
    return sorted(((reason, len(same), same[0].began) for reason, same in by_reason.items()), key=lambda row: -row[1])
