"""Scheduled rehearsals: a systemd timer on this machine, because no cluster host has the age key."""

import sys
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.operations.timers import (
    LocalSystemd,
    Systemd,
    TimerJob,
    calendar_expression,
    inherited_environment,
    install_timer,
    remove_timer,
)

OFF = "off"
_SERVICE = ("UMask=0077", "Nice=10", "IOSchedulingClass=idle")


@dataclass(frozen=True, slots=True)
class RehearsalSchedule:
    """When (systemd OnCalendar) to rehearse a cluster's latest backup, and with which keys. Paths are absolute.

    `on` names the host to rehearse on; the timer always runs on this machine.
    """

    cluster: str
    calendar: str
    inventory: Path
    identity: Path
    origin: str | None = None
    keys: Path | None = None
    on: str | None = None

    @property
    def unit(self) -> str:
        """The name of the rehearsal's systemd timer and service, without suffix."""
        return f"kbootstrap-rehearse-{self.cluster}"


def schedule_rehearsals(options: RehearsalSchedule, systemd: Systemd | None = None) -> str:
    """Install the rehearsal timer, or remove it if the calendar is `off`. Return a description of the schedule.

    Raises InvalidInput if systemd rejects the calendar.
    """
    systemd = systemd or LocalSystemd()
    if options.calendar == OFF:
        remove_timer(options.unit, systemd)
        return f"{options.cluster}: no rehearsals on this machine"
    command = [sys.executable, "-m", "kbootstrap.cli.main", "backup", "rehearse", "latest", "--json"]
    command += ["--inventory", str(options.inventory), "--identity", str(options.identity)]
    for option, value in (("--from", options.origin), ("--keys", options.keys), ("--host", options.on)):
        command += [option, str(value)] if value else []
    job = TimerJob(
        unit=options.unit,
        title=f"Rehearsal of the latest backup of {options.cluster}",
        calendar=calendar_expression(options.calendar),
        command=tuple(command),
        environment=inherited_environment(),
        service=_SERVICE,
        catch_up=True,
    )
    return install_timer(job, systemd)
