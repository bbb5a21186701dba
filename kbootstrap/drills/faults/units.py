"""Faults that stop or kill a daemon. The undo starts it again."""

from kbootstrap.drills.model.drill import Fault
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.layouts.layout import Layout
from kbootstrap.model.cluster import Host
from kbootstrap.shell import Script, sh

FAULT_SECONDS = 8.0


def stop_fault(unit: str, host: Host, seconds: float = FAULT_SECONDS, layout: Layout = OWN) -> Fault:
    """Build the fault that stops a daemon gracefully and leaves it stopped."""
    return _fault(f"stop {_title(unit, host)}", host, layout.stop(unit), layout.start(unit), seconds)


def kill_fault(unit: str, host: Host, seconds: float = FAULT_SECONDS, layout: Layout = OWN) -> Fault:
    """Build the fault that kills all processes of a daemon; its supervisor restarts it."""
    return _fault(f"kill -9 {_title(unit, host)}", host, layout.kill(unit), layout.start(unit), seconds)


def kill_and_stop_fault(unit: str, host: Host, seconds: float = FAULT_SECONDS, layout: Layout = OWN) -> Fault:
    """Build the fault that kills a daemon and keeps it stopped, as if its host were lost."""
    title, script = f"kill -9 {_title(unit, host)} without restart", sh(t"{layout.kill(unit)}\n{layout.stop(unit)}")
    return _fault(title, host, script, layout.start(unit), seconds)


def _title(unit: str, host: Host) -> str:
    return f"{unit.removesuffix('.service')} on {host.name}"


def _fault(title: str, host: Host, inject: Script, undo: Script, seconds: float) -> Fault:
    return Fault(title, (host.name,), inject={host.name: inject}, undo={host.name: undo}, seconds=seconds)
