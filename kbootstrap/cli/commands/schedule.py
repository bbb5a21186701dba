"""What the `schedule` commands share: their options."""

from typing import Annotated

import typer

OFF = "off"
SYNTAX = f"A cron expression ('30 5 * * 6'), a systemd calendar event ('Sat 05:30'), or {OFF}."

When = Annotated[str | None, typer.Argument(metavar="WHEN", help=SYNTAX, show_default=False)]
OperationsHost = Annotated[
    str | None, typer.Option("--host", metavar="[USER@]HOST[:PORT]", help="Host of the timer. Default: this machine.")
]
RemoteInventory = Annotated[
    str | None, typer.Option("--remote-inventory", help="Inventory path on that host. Default: the local path.")
]
OnFailure = Annotated[
    list[str] | None, typer.Option("--on-failure", metavar="UNIT", help="Also start this unit when a run fails.")
]


def parse_schedule(when: str | None) -> tuple[str | None, bool]:
    """Return the schedule that was given, if any, and whether to remove the timer instead."""
    return (None, True) if when and when.strip().lower() == OFF else (when, False)
