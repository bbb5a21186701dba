"""Scheduled kbootstrap commands: systemd timers on this machine, or on a host over SSH."""

import os
import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Protocol

from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.model.values.calendar import to_calendar_event
from kbootstrap.model.values.fields import InvalidValue
from kbootstrap.render.renderer import render_in
from kbootstrap.resources import directory
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

SECONDS = 30.0
SYSTEM_UNITS = PurePosixPath("/etc/systemd/system")
_INHERITED_VARIABLES = ("PATH", "HOME", "TMPDIR", "XDG_CACHE_HOME", "XDG_STATE_HOME", "KBOOTSTRAP_AGE_IDENTITY")
"""The variables that locate artifacts, temporary directories and keys. A timer has no login environment."""


class _NoSystemd(CommandFailed):
    """This machine cannot run systemd's commands."""


@dataclass(frozen=True, slots=True)
class TimerJob:
    """A command line and its schedule (systemd OnCalendar).

    `unit` is the unit name without suffix. With `catch_up`, a run missed while the machine was off starts later.
    `service` holds extra lines for the service unit. A failure is written to the system log and starts `on_failure`.
    """

    unit: str
    title: str
    calendar: str
    command: tuple[str, ...]
    environment: Mapping[str, str] = field(default_factory=dict)
    service: tuple[str, ...] = ()
    catch_up: bool = False
    on_failure: tuple[str, ...] = ()

    @property
    def failed_unit(self) -> str:
        """The name of the unit that logs the job's failure."""
        return f"{self.unit}-failed.service"


class Systemd(Protocol):
    """A machine's systemd and its unit directory."""

    def run(self, *argv: str) -> str:
        """Run a command such as `systemctl daemon-reload` and return its output. Raises CommandFailed."""
        ...

    def write(self, name: str, content: bytes) -> None:
        """Write a unit file."""
        ...

    def remove(self, name: str) -> None:
        """Remove a unit file if it exists."""
        ...

    def has(self, name: str) -> bool:
        """Whether the unit file exists."""
        ...


@dataclass(frozen=True, slots=True)
class LocalSystemd:
    """The systemd of this machine: the system instance for root, otherwise the user instance."""

    directory: Path = field(default_factory=lambda: units_dir(root=os.geteuid() == 0))
    scope: tuple[str, ...] = field(default_factory=lambda: () if os.geteuid() == 0 else ("--user",))

    def run(self, *argv: str) -> str:
        line = [argv[0], *(self.scope if argv[0] == "systemctl" else ()), *argv[1:]]
        try:
            result = subprocess.run(line, capture_output=True, text=True, timeout=SECONDS, check=False)
        except (OSError, subprocess.TimeoutExpired) as error:
            raise _NoSystemd(
                f"{argv[0]} cannot be run here: {error}", hint="a timer needs Linux with systemd"
            ) from error
        if result.returncode != 0:
            raise CommandFailed(f"{argv[0]} failed", command=shlex.join(line), output=result.stderr.strip())
        return result.stdout.strip()

    def write(self, name: str, content: bytes) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_bytes(content)

    def remove(self, name: str) -> None:
        (self.directory / name).unlink(missing_ok=True)

    def has(self, name: str) -> bool:
        return (self.directory / name).exists()


@dataclass(frozen=True, slots=True)
class RemoteSystemd:
    """The system instance of systemd on a remote host."""

    connection: Connection
    directory: PurePosixPath = SYSTEM_UNITS

    def run(self, *argv: str) -> str:
        return self.connection.run(sh(t"{argv}"), timeout=SECONDS).require().text

    def write(self, name: str, content: bytes) -> None:
        self.connection.put(content, str(self.directory / name), mode=0o644)

    def remove(self, name: str) -> None:
        self.connection.run(sh(t"rm -f {self.directory / name}")).require()

    def has(self, name: str) -> bool:
        return self.connection.run(sh(t"test -e {self.directory / name}")).ok


def units_dir(*, root: bool) -> Path:
    """Return this machine's directory for systemd units: the system's for root, otherwise the user's."""
    if root:
        return Path(SYSTEM_UNITS)
    base = os.environ.get("XDG_CONFIG_HOME")
    return (Path(base) if base else Path.home() / ".config") / "systemd" / "user"


def inherited_environment() -> dict[str, str]:
    """Return the current environment variables that a scheduled command needs."""
    return {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}


def render_units(job: TimerJob) -> dict[str, bytes]:
    """Render the job's systemd timer, service and failure service, keyed by file name."""
    title = job.title.replace("%", "%%")

    def render(template: str, **values: object) -> bytes:
        return render_in(directory("templates"), f"schedule/{template}.j2", title=title, **values).encode()

    message = _quote_word(f"{job.title} failed: journalctl -u {job.unit} says why", "$$")
    return {
        f"{job.unit}.service": render(
            "job.service",
            command=[_quote_word(word, "$$") for word in job.command],
            environment=[_quote_word(f"{name}={value}", "$") for name, value in job.environment.items()],
            service=job.service,
            on_failure=(job.failed_unit, *job.on_failure),
        ),
        job.failed_unit: render("failed.service", unit=job.unit, message=message),
        f"{job.unit}.timer": render("job.timer", calendar=job.calendar, catch_up=job.catch_up),
    }


def install_timer(job: TimerJob, systemd: Systemd) -> str:
    """Install the timer and return its next run time for display.

    Raises InvalidInput if systemd rejects the calendar expression.
    """
    try:
        systemd.run("systemd-analyze", "calendar", job.calendar)
    except _NoSystemd:
        raise
    except CommandFailed as error:
        raise InvalidInput(f"{job.calendar!r} is not a systemd calendar expression", hint="e.g. 'Sun 04:00'") from error
    for name, content in render_units(job).items():
        systemd.write(name, content)
    timer = f"{job.unit}.timer"
    systemd.run("systemctl", "daemon-reload")
    systemd.run("systemctl", "enable", timer)
    systemd.run("systemctl", "restart", timer)  # a running timer needs a restart to pick up its new schedule
    return next_time(job.unit, systemd)


def next_time(unit: str, systemd: Systemd) -> str:
    """Return the timer's row in `systemctl list-timers`, with its next run time; empty if it does not exist."""
    timer = f"{unit}.timer"
    return systemd.run("systemctl", "list-timers", "--no-pager", "--no-legend", timer) if systemd.has(timer) else ""


def remove_timer(unit: str, systemd: Systemd) -> None:
    """Remove the timer and its services if they exist."""
    timer = f"{unit}.timer"
    if systemd.has(timer):
        systemd.run("systemctl", "disable", "--now", timer)
    for name in (f"{unit}.service", f"{unit}-failed.service", timer):
        systemd.remove(name)
    systemd.run("systemctl", "daemon-reload")


def calendar_expression(text: str) -> str:
    """Convert a schedule in systemd or cron syntax to an OnCalendar expression. Raises InvalidInput."""
    try:
        return to_calendar_event(text)
    except InvalidValue as error:
        raise InvalidInput(str(error), hint=error.hint) from None


def _quote_word(text: str, dollar: str) -> str:
    """Quote one word for a unit file, writing `$` as `dollar`. systemd expands `%` everywhere and `$` in commands."""
    for special, plain in (("\\", "\\\\"), ('"', '\\"'), ("%", "%%"), ("$", dollar)):
        text = text.replace(special, plain)
    return f'"{text}"'
