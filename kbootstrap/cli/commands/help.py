"""The `help`, `version` and `completion` commands."""

import os
from enum import StrEnum
from typing import Annotated

import typer

from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.version import version_line


class Shell(StrEnum):
    """Shells with completion support."""

    BASH = "bash"
    ZSH = "zsh"
    FISH = "fish"
    POWERSHELL = "powershell"


def register(app: typer.Typer) -> None:
    add_command(app, help_, "help")
    add_command(app, version)
    add_command(app, completion)


def help_(
    context: typer.Context,
    words: Annotated[list[str] | None, typer.Argument(metavar="COMMAND", help="e.g. node replace")] = None,
) -> None:
    """Show help for a command."""
    context.find_root().command.main([*(words or ()), "--help"], prog_name="kbootstrap", standalone_mode=False)


def completion(
    context: typer.Context, shell: Annotated[Shell, typer.Argument(help="Shell to generate the script for.")]
) -> None:
    """Print a shell completion script.

    source <(kbootstrap completion bash)
    """
    os.environ["_KBOOTSTRAP_COMPLETE"] = f"source_{shell}"
    context.find_root().command.main([], prog_name="kbootstrap")


def version() -> None:
    """Print the version."""
    typer.echo(version_line())
