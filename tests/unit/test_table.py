"""Tables: which columns are hidden, and that values are never truncated."""

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.cli.terminal.output import Output
from kbootstrap.table import Column, Table

HOST = "cp1.k8s-production.example.net"
RUN = "20261121-034641-ab12"


def shown(table: Table, width: int | None = None) -> list[str]:
    """Render the table's lines for a terminal of this width, or for a pipe if None."""
    file = io.StringIO()
    Output(file, width=width).print(table)
    return file.getvalue().splitlines()


def table(*, wide: bool = False) -> Table:
    columns = ("host", Column("who", drop=2), Column("run", drop=1), Column("n", right=True))
    return Table(*columns, wide=wide).row(HOST, "root@operations", RUN, "7").row("w1", "-", "-", "12")


def test_a_pipe_gets_all_columns() -> None:
    assert [line.split() for line in shown(table())] == [
        ["HOST", "WHO", "RUN", "N"],
        [HOST, "root@operations", RUN, "7"],
        ["w1", "-", "-", "12"],
    ]


@pytest.mark.parametrize(
    ("width", "titles"),
    [(73, "HOST WHO RUN N"), (72, "HOST RUN N"), (56, "HOST RUN N"), (55, "HOST N"), (34, "HOST N"), (5, "HOST N")],
)
def test_a_terminal_shows_the_columns_that_fit(width: int, titles: str) -> None:
    lines = shown(table(), width)
    assert lines[0].split() == titles.split()
    assert HOST in lines[1]
    assert width < 34 or max(map(len, lines)) <= width


def test_wide_shows_all_columns() -> None:
    assert shown(table(wide=True), 20) == shown(table())


def test_prose_wraps() -> None:
    told = Table("host", Column("what", prose=True)).row(HOST, "a sentence that has no room beside the name")
    assert shown(told, 60)[1:] == [f"{HOST}  a sentence that has no room", f"{' ' * 32}beside the name"]
    assert shown(told)[1:] == [f"{HOST}  a sentence that has no room beside the name"]


@given(st.lists(st.text(st.characters(exclude_categories=["C", "Z", "M"]), min_size=1), min_size=2, max_size=5))
def test_no_value_is_ever_cut(values: list[str]) -> None:
    for width in (None, 1, 40):
        assert shown(Table(*values).row(*values), width)[1].split() == values


def test_cells_are_not_interpreted_as_markup() -> None:
    (_, line) = shown(
        Table("host", "error").row("[red]w1[/]", ("\x1b]0;title\x07\x1b[2J:skull:\r\nthere\x9b1m", "red"))
    )
    assert line == "[red]w1[/]  ]0;title[2J:skull: there1m"
