"""The page of figures: its tables of what was measured here, written anew."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.contest import Outcome
from benchmarks.costs import Costs
from benchmarks.report import columns, digits, times

PAGE = Path(__file__).parents[1] / "docs/benchmarks.md"


def with_tables(page: str, outcomes: Sequence[Outcome], costs: Mapping[str, Sequence[Costs]]) -> str:
    """The page with these figures between its marks. Raises ValueError when a mark is missing."""
    for name, found in costs.items():
        page = _between(page, name, _many(found))
    return _between(page, "ratios", _ratios(outcomes))


def _between(page: str, mark: str, rows: Iterator[Sequence[str]]) -> str:
    """The rows as a table, of which the first is the head."""
    head, *rest = rows
    lines = "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rest))
    made, found = re.subn(
        rf"(<!-- measured: {mark} -->\n).*?(\n<!-- end -->)",
        lambda marks: f"{marks[1]}{lines}{marks[2]}",
        page,
        flags=re.S,
    )
    if found != 1:
        raise ValueError(f"the page has {found} places for the table of {mark}")
    return made


def _ratios(outcomes: Sequence[Outcome]) -> Iterator[Sequence[str]]:
    yield "work", "kbootstrap", "other means", "their time", "ratio"
    for outcome in outcomes:
        what = [outcome.contest.title, f"{digits(outcome.spread(outcome.subject).median)} s"]
        for name in list(outcome.seconds)[1:]:
            ratio, span = columns(outcome.ratio(name), times)
            yield *what, name, f"{digits(outcome.spread(name).median)} s", f"{ratio} ({span})"
            what = ["", ""]


def _many(costs: Sequence[Costs]) -> Iterator[Sequence[str]]:
    yield "hosts", *costs[0].seconds, "memory"
    for one in costs:
        yield f"{one.hosts:,}", *(f"{seconds:.2f} s" for seconds in one.seconds.values()), f"{one.memory:.0f} MiB"
