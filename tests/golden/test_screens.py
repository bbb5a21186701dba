"""What commands print on a terminal of 80 columns and into a pipe, compared with files that people have reviewed."""

import io
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from kbootstrap.cli.terminal.output import Output
from tests.support.golden import screens
from tests.support.golden.screens import SCREENS
from tests.support.terminal import Terminal

FILES = Path(__file__).parent / "screens"
WIDTH = 80
OURS = ("artifacts-list", "bundle-show", "drill-history", "drill-list")
"""Screens without a word from hosts."""


def folded(text: str) -> Iterator[str]:
    """Lines as a terminal shows them."""
    for line in text.splitlines():
        yield from (line[start : start + WIDTH] for start in range(0, max(1, len(line)), WIDTH))


@pytest.fixture(autouse=True)
def plain(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("COLUMNS", str(WIDTH))
    monkeypatch.setenv("TERM", "xterm")


@pytest.mark.parametrize("screen", SCREENS)
def test_on_a_terminal(screen: str, update_golden: bool) -> None:
    file = Terminal()
    SCREENS[screen](Output(file))
    compare(FILES / f"{screen}.terminal.txt", "\n".join(folded(file.getvalue())) + "\n", update=update_golden)


@pytest.mark.parametrize("screen", SCREENS)
def test_in_a_pipe(screen: str, update_golden: bool) -> None:
    file = io.StringIO()
    SCREENS[screen](Output(file))
    compare(FILES / f"{screen}.pipe.txt", file.getvalue(), update=update_golden)


@pytest.mark.parametrize("screen", SCREENS)
def test_what_hosts_say_is_text(screen: str, monkeypatch: pytest.MonkeyPatch) -> None:
    hostile = partial(screens.reworded, word=lambda text: f"{text}[/x][red]\x1b[2J" if text else text)
    monkeypatch.setattr(screens, "long", hostile)
    monkeypatch.delenv("NO_COLOR")
    file = io.StringIO()
    SCREENS[screen](Output(file))
    assert "\x1b" not in file.getvalue()
    assert screen in OURS or "[/x][red][2J" in file.getvalue()


def compare(file: Path, found: str, *, update: bool) -> None:
    if update:
        file.parent.mkdir(exist_ok=True)
        file.write_text(found)
    assert found == file.read_text(), "if that is right: pytest tests/golden --update-golden"


def test_the_status_of_a_thousand_hosts_fits_on_a_screen() -> None:
    assert len((FILES / "status-many.terminal.txt").read_text().splitlines()) <= 41


def test_no_file_is_left_over() -> None:
    assert {file.name.split(".")[0] for file in FILES.iterdir()} == set(SCREENS)
