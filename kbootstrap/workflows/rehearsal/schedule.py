"""Scheduled rehearsals: a systemd timer on this machine, because no cluster host has the age key."""

import sys
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.workflows.timers import Job, LocalSystemd, Systemd, event, install, passed_on, remove

OFF = "off"
_SERVICE = ("UMask=0077", "Nice=10", "IOSchedulingClass=idle")


@dataclass(frozen=True, slots=True)
class Timetable:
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
        """The units' name, without suffix."""
        return f"kbootstrap-rehearse-{self.cluster}"


def schedule(wanted: Timetable, systemd: Systemd | None = None) -> str:
    """Install the timer, or remove it if the calendar is `off`. Return a description of the resulting schedule.

    Raises InvalidInput if systemd rejects the calendar.
    """
    place = systemd or LocalSystemd()
    if wanted.calendar == OFF:
        remove(wanted.unit, place)
        return f"{wanted.cluster}: no rehearsals on this machine"
    return install(_job(wanted), place)


def _job(wanted: Timetable) -> Job:
    words = [sys.executable, "-m", "kbootstrap.cli.main", "backup", "rehearse", "latest", "--json"]
    words += ["--inventory", str(wanted.inventory), "--identity", str(wanted.identity)]
    for option, value in (("--from", wanted.origin), ("--keys", wanted.keys), ("--on", wanted.on)):
        words += [option, str(value)] if value else []
    return Job(
        unit=wanted.unit,
        title=f"Rehearsal of the latest backup of {wanted.cluster}",
        calendar=event(wanted.calendar),
        command=tuple(words),
        environment=passed_on(),
        service=_SERVICE,
        catch_up=True,
    )
