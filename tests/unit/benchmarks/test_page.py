"""The page of figures has a place for each table, and only that changes."""

import pytest

from benchmarks.contest import Candidate, Comparison, Outcome, nothing
from benchmarks.costs import Costs
from benchmarks.page import PAGE, with_tables

OUTCOME = Outcome(
    Comparison(
        "up", "bare hosts", (Candidate("ours", nothing), Candidate("floor", nothing), Candidate("other", nothing))
    ),
    {"ours": [3.0, 4.0, 5.0], "floor": [2.0, 2.0, 2.0], "other": [8.0, 8.0, 8.0]},
    {"ours": [6.0, 7.0, 9.0], "floor": [3.0, 3.0, 3.0], "other": [9.0, 9.0, 9.0]},
)
COSTS = {"many": [Costs(1000, {"plan": 1.5}, 441)]}


def test_figures_are_written_between_the_marks() -> None:
    before = PAGE.read_text()
    page = with_tables(before, [OUTCOME], COSTS)
    assert (
        "| bare hosts | 4 s (7 s) | floor | 2 s (3 s) | 2 (1.5 .. 2.5) |\n"
        "|  |  | other | 8 s (9 s) | 0.5 (0.375 .. 0.625) |\n<!--" in page
    )
    assert "| 1,000 | 1.50 s |" in page
    assert [line for line in page.splitlines() if line.startswith("#")] == [
        line for line in before.splitlines() if line.startswith("#")
    ]
    assert with_tables(page, [OUTCOME], COSTS) == page


def test_a_page_without_a_place_is_refused() -> None:
    with pytest.raises(ValueError, match="0 places"):
        with_tables("# Benchmarks\n", [OUTCOME], COSTS)
