"""Regenerate the measured tables in docs/benchmarks.md."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median

from benchmarks.contest import Outcome
from benchmarks.costs import Costs
from benchmarks.report import columns, digits

PAGE = Path(__file__).parents[1] / "docs/benchmarks.md"


def with_tables(
    page: str,
    outcomes: Sequence[Outcome],
    costs: Mapping[str, Sequence[Costs]],
    tables: Mapping[str, Iterable[Sequence[str]]] = frozendict(),
) -> str:
    """Return the page with the measured tables between its markers. Raises ValueError if a marker is missing."""
    for name, found in costs.items():
        page = _replace_table(page, name, _many(found))
    for name, rows in tables.items():
        page = _replace_table(page, name, rows)
    return _replace_table(page, "ratios", _ratios(outcomes)) if outcomes else page


def _replace_table(page: str, marker: str, table: Iterable[Sequence[str]]) -> str:
    """Replace the table after a marker. The first row is the header."""
    head, *rest = table
    lines = "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rest))
    updated, found = re.subn(
        rf"(<!-- measured: {marker} -->\n).*?(\n<!-- end -->)",
        lambda match: f"{match[1]}{lines}{match[2]}",
        page,
        flags=re.S,
    )
    if found != 1:
        raise ValueError(f"the page has {found} places for the table of {marker}")
    return updated


def _ratios(outcomes: Sequence[Outcome]) -> Iterator[Sequence[str]]:
    yield "task", "kbootstrap (CPU)", "compared with", "their time (CPU)", "ratio"
    for outcome in outcomes:
        what = [outcome.contest.title, _time(outcome, outcome.subject)]
        for name in list(outcome.seconds)[1:]:
            ratio, span = columns(outcome.ratio(name), digits)
            yield *what, name, _time(outcome, name), f"{ratio} ({span})"
            what = ["", ""]


def _time(outcome: Outcome, name: str) -> str:
    return f"{digits(outcome.spread(name).median)} s ({digits(median(outcome.cpu_seconds[name]))} s)"


def _many(costs: Sequence[Costs]) -> Iterator[Sequence[str]]:
    yield "hosts", *costs[0].seconds, "memory"
    for one in costs:
        yield f"{one.hosts:,}", *(f"{seconds:.2f} s" for seconds in one.seconds.values()), f"{one.memory:.0f} MiB"
