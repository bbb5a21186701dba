"""Console output."""

import io

import pytest

from kbootstrap.cli.terminal.output import Output
from tests.support.terminal import Terminal


@pytest.fixture(autouse=True)
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    for name in ("NO_COLOR", "FORCE_COLOR"):
        monkeypatch.delenv(name, raising=False)


def printed(file: io.StringIO, text: str) -> str:
    Output(file).print(text)
    return file.getvalue()


def test_untrusted_escape_codes_are_stripped() -> None:
    output = printed(Terminal(), "[red]host[/] says \x1b[2J\x1b]0;owned\x07 \x9b2J")
    assert output == "\x1b[31mhost\x1b[0m says [2J]0;owned 2J\n"


def test_no_color_output_has_no_escape_codes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    assert printed(Terminal(), "[bold red]host[/]") == "host\n"


def test_no_line_is_cut_or_wrapped() -> None:
    line = "word " * 100 + "end"
    assert printed(io.StringIO(), line) == f"{line}\n"
    assert printed(Terminal(), line) == f"{line}\n"


def test_forced_color_in_a_pipe_does_not_wrap(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    assert printed(io.StringIO(), f"[red]{'x' * 200}[/]") == f"\x1b[31m{'x' * 200}\x1b[0m\n"
