"""Drill results for a terminal: one row per drill, then the problems. Notes are shown only for a single drill."""

from collections.abc import Iterator, Sequence

from rich.console import Group, RenderableType
from rich.markup import escape

from kbootstrap.drills.reports.text import format_duration, format_limit, format_measured, summary
from kbootstrap.drills.results.result import DrillResult, Verdict
from kbootstrap.table import Column, Table

MARKS = {
    Verdict.PASSED: ("✓", "green"),
    Verdict.FAILED: ("✗", "red"),
    Verdict.REFUSED: ("-", "yellow"),
    Verdict.NOT_MEASURED: ("?", "yellow"),
    Verdict.CUT_SHORT: ("!", "yellow"),
}


def terminal(results: Sequence[DrillResult], *, wide: bool = False) -> RenderableType:
    """Render drill results for a terminal: a table, the problems and a one-line summary."""
    color = "green" if all(result.verdict is Verdict.PASSED for result in results) else "red"
    return Group(table(results, wide=wide), *_reasons(results), f"[bold {color}]{escape(summary(results))}[/]")


def table(results: Sequence[DrillResult], *, wide: bool = False) -> Table:
    """Build the table with one row per drill."""
    columns = ("", "drill", Column("recovery", right=True), Column("targets", drop=1))
    rows = Table(*columns, Column("measured (allowed)", prose=True), wide=wide)
    for result in results:
        limits = ", ".join(
            f"{measurement.limit.what} {format_measured(measurement)} ({format_limit(measurement.limit)})"
            for measurement in result.measured
        )
        color = "" if all(measured.within for measured in result.measured) else "red"
        cells = (result.drill, format_duration(result.recovery), ", ".join(result.hosts) or "-")
        rows.row(MARKS[result.verdict], *cells, (limits or str(result.verdict), color))
    return rows


def _reasons(results: Sequence[DrillResult]) -> Iterator[str]:
    alone = len(results) == 1
    for result in results:
        mark, _ = MARKS[result.verdict]
        color = "red" if result.verdict is Verdict.FAILED else "yellow"
        for problem in result.problems:
            yield f"[{color}]{mark}[/] [bold]{escape(result.drill)}[/]: [{color}]{escape(problem)}[/]"
        for remark in (*result.remarks, *(result.notes if alone else ())):
            yield f"  [dim]{escape(result.drill)}: {escape(remark)}[/]"
