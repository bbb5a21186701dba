"""Hints for users who try the command names of other tools."""

from collections.abc import Sequence

import typer

from kbootstrap.cli.arguments.registration import USAGE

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


def reject_foreign_command(arguments: Sequence[str]) -> None:
    """Print a hint and exit if the arguments begin with another tool's command, such as `apply`."""
    for name in (" ".join(arguments[:words]) for words in (1, 2)):
        if name in HINTS:
            typer.echo(f"unknown command `kbootstrap {name}`: {HINTS[name]}", err=True)
            raise typer.Exit(USAGE)
