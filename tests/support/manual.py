"""Check the commands that the manual names."""

import shlex
from functools import cache
from pathlib import Path

from typer.core import TyperGroup

from kbootstrap.cli import main

ROOT = Path(__file__).parents[2]
ENDS_A_COMMAND = {"|", "||", "&&", ";", ">", "…"}
whole_command_line = cache(main.whole_command_line)


def usage_error(line: str) -> str | None:
    """The usage error that a command would cause, if any. The command is not run."""
    words = shlex.split(line, comments=True)[1:]
    words = words[: next((number for number, word in enumerate(words) if word in ENDS_A_COMMAND), len(words))]
    command = whole_command_line()
    while isinstance(command, TyperGroup) and words and not words[0].startswith("-"):
        command = command.commands.get(words.pop(0))
    if command is None:
        return "there is no such command"
    try:
        if words and not isinstance(command, TyperGroup):  # the text may name a command without its arguments
            command.make_context("kbootstrap", words)
    except Exception as error:
        if hasattr(error, "format_message"):  # click's usage errors, whether or not Typer vendors click
            return error.format_message()
        raise
    return None
