"""The root of the command line. It imports only the command that is used, and has hints for those of other tools."""

import importlib
from collections.abc import Sequence
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from kbootstrap.cli.arguments.registration import USAGE
from kbootstrap.cli.commands.catalogue import COMMANDS, SECTIONS

UP = "`kbootstrap up` applies the inventory to the hosts"
RESET = "`kbootstrap reset` removes the cluster from its hosts"
ADD = "add the host to the inventory, then run `kbootstrap up`"
HINTS = {
    "apply": UP,
    "install": UP,
    "create": "`kbootstrap init` writes an inventory, and `kbootstrap up` creates the cluster",
    "join": ADD,
    "destroy": RESET,
    "uninstall": RESET,
    "delete": f"{RESET}, and `kbootstrap node remove` removes one host",
    "backup restore": "`kbootstrap restore` restores a backup",
    "backup create": "`kbootstrap backup run` creates a backup",
    "certs check-expiration": "`kbootstrap certs check` lists the certificates of all hosts",
    "node add": ADD,
    "node delete": "`kbootstrap node remove` removes a host from the cluster",
}
"""These are no commands, so that a typo is never corrected to one of them."""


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


def reject_foreign_command(arguments: Sequence[str]) -> None:
    """Print a hint and exit if the arguments begin with another tool's command, such as `apply`."""
    for name in (" ".join(arguments[:words]) for words in (1, 2)):
        if name in HINTS:
            typer.echo(f"unknown command `kbootstrap {name}`: {HINTS[name]}", err=True)
            raise typer.Exit(USAGE)
