"""What the `schedule` commands share: their options, and the handling of their systemd timers."""

from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Annotated

import typer

lazy from kbootstrap.model.cluster import Cluster, Host
lazy from kbootstrap.operations import schedules, timers

OFF = "off"
SYNTAX = f"A cron expression ('30 5 * * 6'), a systemd calendar event ('Sat 05:30'), or {OFF}."

When = Annotated[str | None, typer.Argument(metavar="WHEN", help=SYNTAX, show_default=False)]
OperationsHost = Annotated[
    str | None, typer.Option("--host", metavar="[USER@]HOST[:PORT]", help="Host of the timer. Default: this machine.")
]
RemoteInventory = Annotated[
    str | None,
    typer.Option("--remote-inventory", help="Inventory path on that host. Default: the local path."),
]
OnFailure = Annotated[
    list[str] | None, typer.Option("--on-failure", metavar="UNIT", help="Also start this unit when a run fails.")
]


def parse_schedule(when: str | None) -> tuple[str | None, bool]:
    """Return the schedule that was given, if any, and whether to remove the timer instead."""
    return (None, True) if when and when.strip().lower() == OFF else (when, False)


@dataclass(frozen=True, slots=True)
class Schedule:
    """A command that the timer `unit` runs on a cluster, from `host` or this machine."""

    cluster: "Cluster"  # noqa: UP037 - `dataclass` would import it
    unit: str
    title: str
    command: str
    host: "Host | None"  # noqa: UP037 - `dataclass` would import it
    catch_up: bool = False

    def install(
        self,
        when: str,
        inventory: Path,
        remote_inventory: str | None,
        on_failure: list[str] | None,
        options: tuple[str, ...] = (),
        *,
        only_print: bool = False,
    ) -> str:
        """Install the timer and return its next run time, or with `only_print` return its units."""
        with schedules.operations_host(self.cluster, None if only_print else self.host) as systemd:
            there = schedules.find_installation(PurePosixPath(remote_inventory or inventory.absolute()), systemd)
            job = timers.TimerJob(
                unit=self.unit,
                title=self.title,
                calendar=timers.calendar_expression(when),
                command=there.command(self.command, *options),
                environment=there.environment,
                service=schedules.STOP_LIKE_CTRL_C,
                catch_up=self.catch_up,
                on_failure=tuple(on_failure or ()),
            )
            if only_print:
                return "\n".join(f"# {name}\n{unit.decode()}" for name, unit in timers.render_units(job).items())
            return timers.install_timer(job, systemd)

    def next_time(self, *, remove: bool = False) -> str:
        """Return the timer's next run time, after removing the timer if `remove`; empty if there is none."""
        with schedules.operations_host(self.cluster, self.host) as systemd:
            if remove:
                timers.remove_timer(self.unit, systemd)
            return timers.next_time(self.unit, systemd)
