"""The list of changes that lose data, and the prompt that confirms them."""

import sys
from collections.abc import Callable, Sequence

import typer

from kbootstrap.cli.terminal.output import Output


def show_losses(heading: str, losses: Sequence[str], console: Output) -> None:
    """Print the losses under a heading, if there are any."""
    if losses:
        console.print(heading, style="bold red", markup=False)
    for loss in losses:
        console.print(f"  ! {loss}", markup=False)


def confirmation(console: Output, *, allowed: bool, interactive: bool) -> Callable[[Sequence[str]], bool]:
    """Return a callback that confirms losses: by the flag, or by a prompt if `interactive` and on a terminal."""

    def confirm(losses: Sequence[str]) -> bool:
        if allowed or not (interactive and sys.stdin and sys.stdin.isatty() and console.file.isatty()):
            return allowed
        with console.paused():
            show_losses("These changes lose data and cannot be undone:", losses, console)
            return typer.confirm("Apply them?")

    return confirm
