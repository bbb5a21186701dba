"""Faults that stop or kill a systemd unit. The undo starts it again."""

from kbootstrap.drills.model.drill import Fault
from kbootstrap.model.cluster import Host

WATCHED_SECONDS = 8.0


def stopped(unit: str, host: Host, seconds: float = WATCHED_SECONDS) -> Fault:
    """Build the fault that stops a unit with `systemctl stop` and leaves it stopped."""
    return _unit_fault(f"stop {_name(unit)} on {host.name}", unit, host, _stop(unit), seconds)


def killed(unit: str, host: Host, seconds: float = WATCHED_SECONDS) -> Fault:
    """Build the fault that kills all processes of a unit; systemd restarts it."""
    return _unit_fault(f"kill -9 {_name(unit)} on {host.name}", unit, host, _kill(unit), seconds)


def killed_for_good(unit: str, host: Host, seconds: float = WATCHED_SECONDS) -> Fault:
    """Build the fault that kills a unit and keeps it stopped, as if its host were lost."""
    strike = f"{_kill(unit)}\n{_stop(unit)}"
    return _unit_fault(f"kill -9 {_name(unit)} on {host.name} without restart", unit, host, strike, seconds)


def start(unit: str) -> str:
    """Return the command that starts a unit without waiting; the steady-state check verifies that it comes up."""
    return f"systemctl start --no-block {unit}"


def _name(unit: str) -> str:
    return unit.removesuffix(".service")


def _stop(unit: str) -> str:
    return f"systemctl stop --no-block {unit}"


def _kill(unit: str) -> str:
    return f"systemctl kill --signal=KILL {unit}"


def _unit_fault(title: str, unit: str, host: Host, strike: str, seconds: float) -> Fault:
    return Fault(title, (host.name,), strike={host.name: strike}, undo={host.name: start(unit)}, seconds=seconds)
