"""Renders a report as lines of rich markup: results by subject and suite, then the details of each failure."""

from collections.abc import Iterator, Sequence

from rich.markup import escape

from kbootstrap.grouping import MOST_LINES, grouped, named
from kbootstrap.verify.reports.report import CLUSTER, LIVE, CaseOutcome, OutcomeStatus, Report

SHOWN_OUTPUT_LINES = 8

_SYMBOLS = {OutcomeStatus.PASSED: "[green]✓[/]", OutcomeStatus.FAILED: "[red]✗[/]", OutcomeStatus.SKIPPED: "[dim]-[/]"}


def summary(report: Report, *, verbose: bool = False) -> Iterator[str]:
    """Yield a `verify` report as Rich markup.

    `verbose` lists every test. Without it, in a large cluster, hosts with the same results share one line.
    """
    subjects = report.by_subject
    brief = len(subjects.keys() - {CLUSTER, LIVE}) > MOST_LINES and not verbose
    passing = [
        name
        for name, tests in subjects.items()
        if name not in (CLUSTER, LIVE) and _worst(tests) is OutcomeStatus.PASSED
    ]
    if brief and len(passing) > 1:
        yield f"{_SYMBOLS[OutcomeStatus.PASSED]} [bold]{len(passing)} hosts[/] pass all their tests"
        for name in passing:
            del subjects[name]
    width = max(map(len, subjects), default=0)
    for names in grouped(subjects, lambda name: _suites(subjects[name]) if brief else name).values():
        outcomes = subjects[names[0]]
        yield f"{_SYMBOLS[_worst(outcomes)]} [bold]{escape(named(names)):<{width}}[/]  {_suites(outcomes)}"
        if verbose:
            yield from (_line(outcome) for outcome in outcomes)
    for first, *others in grouped(
        report.failures, lambda failure: _what_and_where(failure)[0] if brief else id(failure)
    ).values():
        yield ""
        yield from _failure_lines(first)
        if others:
            yield f"    [dim]{'also on:':<10}[/] {escape(named(_what_and_where(other)[1] for other in others))}"
    yield ""
    yield from (f"[dim]{escape(text)}[/]" for text in report.left_out)
    yield _verdict(report)


def _what_and_where(outcome: CaseOutcome) -> tuple[str, str]:
    """Return a key that identifies the outcome's test, and its host (for a cluster or live test, its parameter)."""
    if outcome.subject not in (CLUSTER, LIVE):
        return f"{outcome.suite} {outcome.test}", outcome.subject
    function, _, parameter = outcome.test.partition("[")
    return f"{outcome.subject} {outcome.suite} {function}", parameter.removesuffix("]")


def _worst(outcomes: Sequence[CaseOutcome]) -> OutcomeStatus:
    return next(
        (v for v in (OutcomeStatus.FAILED, OutcomeStatus.PASSED) if any(o.verdict is v for o in outcomes)),
        OutcomeStatus.SKIPPED,
    )


def _suites(outcomes: Sequence[CaseOutcome]) -> str:
    return "  ".join(_suite(suite, tests) for suite, tests in grouped(outcomes, lambda outcome: outcome.suite).items())


def _suite(suite: str, outcomes: Sequence[CaseOutcome]) -> str:
    executed = [outcome for outcome in outcomes if outcome.verdict is not OutcomeStatus.SKIPPED]
    failures = sum(outcome.verdict is OutcomeStatus.FAILED for outcome in executed)
    if failures:
        return f"[red]{escape(suite)} {failures} of {len(executed)} failed[/]"
    return f"{escape(suite)} [dim]{len(executed) or '-'}[/]"


def _line(outcome: CaseOutcome) -> str:
    reason = outcome.finding if outcome.verdict is OutcomeStatus.SKIPPED else None
    skipped = f" [dim]({escape(reason.message)})[/]" if reason else ""
    return f"    {_SYMBOLS[outcome.verdict]} [dim]{escape(outcome.suite)}:[/] {escape(outcome.title)}{skipped}"


def _failure_lines(outcome: CaseOutcome) -> Iterator[str]:
    yield f"[red]✗[/] [bold]{escape(outcome.subject)}[/] {escape(outcome.suite)}: {escape(outcome.title)}"
    if outcome.finding is None:
        return
    yield f"    {escape(outcome.finding.message)}"
    for name, value in outcome.finding.details:
        lines = value.splitlines() or [""]
        if len(lines) > 1:
            yield f"    [dim]{name}:[/]"
            yield from (f"      {escape(line)}" for line in lines[-SHOWN_OUTPUT_LINES:])
        else:
            yield f"    [dim]{name + ':':<10}[/] {escape(lines[0])}"


def _verdict(report: Report) -> str:
    failures, passed, skipped = (
        report.count(v) for v in (OutcomeStatus.FAILED, OutcomeStatus.PASSED, OutcomeStatus.SKIPPED)
    )
    if not report.outcomes:
        return "[red]No tests were run.[/]"
    suffix = f", {skipped} skipped" if skipped else ""
    if failures:
        return f"[bold red]{failures} of {failures + passed} tests failed[/]{suffix} ({report.seconds:.1f} s)."
    return f"[bold green]All {passed} tests passed[/]{suffix} ({report.seconds:.1f} s)."
