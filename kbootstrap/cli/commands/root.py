"""The root of the command line, which imports a command's module only when that command is used."""

import importlib
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from kbootstrap.cli.commands.catalogue import COMMANDS, SECTIONS
from kbootstrap.cli.commands.suggestions import reject_foreign_command


class Root(TyperGroup):
    """A group that begins with a placeholder for each command, which is enough to list and complete it."""

    def __init__(self, **settings: Any) -> None:  # noqa: ANN401 - Typer's
        super().__init__(**settings)
        self.commands.update({name: TyperCommand(name, help=entry.summary) for name, entry in COMMANDS.items()})

    def load(self, *names: str) -> None:
        """Replace the placeholders of these commands. Other names are ignored."""
        for module in dict.fromkeys(COMMANDS[name].module for name in names if name in COMMANDS):
            app = typer.Typer(rich_markup_mode=None)
            importlib.import_module(f"{__package__}.{module}").register(app)
            for name, command in typer.main.get_group(app).commands.items():
                command.help = command.help or COMMANDS[name].summary
                self.commands[name] = command

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:  # noqa: ANN401 - Typer may vendor click's types
        if not ctx.resilient_parsing:
            reject_foreign_command(args)
        self.load(args[0])
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: Any, formatter: Any) -> None:  # noqa: ANN401
        width = max(map(len, COMMANDS))
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), entry.summary) for name, entry in entries.items()])
