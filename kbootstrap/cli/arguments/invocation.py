"""The user's command in the form in which another machine can repeat it."""

from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path

import typer

from kbootstrap.errors import Command

ARGUMENTS: ContextVar[Command] = ContextVar("ARGUMENTS", default=())
"""The portable arguments of the running command."""
RESUMED = ContextVar("RESUMED", default="")
"""The ID of the run that `resume` continues with the next operation."""

LOCAL_OPTIONS = frozenset(
    {"--inventory", "--json", "--verbose", "--quiet", "--debug", "--no-color", "--dry-run", "--report", "--output"}
    | {"--yes", "--plan", "--allow-data-loss", "--powered-off"}
)
"""Options that belong to one machine or terminal, and approvals, which hold only for the plan that their user saw."""


def portable_arguments(context: typer.Context, values: Mapping[str, object]) -> Command:
    """Return the command's name and what the user typed after it, without LOCAL_OPTIONS and with absolute paths."""
    return (*context.command_path.split()[1:], *_typed(context, values))


def _typed(context: typer.Context, values: Mapping[str, object]) -> Iterator[str]:
    for parameter in context.command.params:
        source = context.get_parameter_source(parameter.name or "")
        if source is None or source.name != "COMMANDLINE" or not LOCAL_OPTIONS.isdisjoint(parameter.opts):
            continue
        given = values[parameter.name or ""]
        for value in given if isinstance(given, list | tuple) else (given,):
            if (name := (parameter.secondary_opts if value is False else parameter.opts)[0]).startswith("-"):
                yield name
            if not isinstance(value, bool):
                yield str(value.absolute() if isinstance(value, Path) and value != Path("-") else value)
