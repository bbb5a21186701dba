"""Hints for users who try the command names of other tools."""

import typer

from kbootstrap.cli.arguments.registration import add_hint

UP = "`kbootstrap up` applies the inventory to the hosts"
RESET = "`kbootstrap reset` removes the cluster from its hosts"
HINTS = {
    "apply": UP,
    "install": UP,
    "create": "`kbootstrap init` writes an inventory, and `kbootstrap up` creates the cluster",
    "join": "add the host to the inventory, then run `kbootstrap up`",
    "destroy": RESET,
    "uninstall": RESET,
    "delete": f"{RESET}, and `kbootstrap node remove` removes one host",
}


def add_suggestions(app: typer.Typer) -> None:
    """Register other tools' command names, such as `apply`, as hidden commands that print a hint."""
    for name, hint in HINTS.items():
        add_hint(app, name, hint)
