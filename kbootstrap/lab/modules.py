"""The kernel modules that containers need from this machine. The kernel loads all others on demand."""

import os
import shutil
from pathlib import Path

from kbootstrap.events import Note, Sink
from kbootstrap.lab.command import run

_PRESENT_IF_LOADED = {
    "overlay": Path("/sys/module/overlay"),
    "br_netfilter": Path("/proc/sys/net/bridge"),  # not in /sys/module if it is built in
    "nf_conntrack": Path("/sys/module/nf_conntrack"),
}


def unloaded() -> list[str]:
    """Return the modules that are neither loaded nor built in."""
    return [name for name, path in _PRESENT_IF_LOADED.items() if not path.exists()]


def find_modprobe() -> str | None:
    """Return the path of modprobe, which is not on an ordinary user's PATH; None if it is not installed."""
    return shutil.which("modprobe", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin")


def unavailable(modprobe: str) -> list[str]:
    """Return the unloaded modules that are not installed for the running kernel."""
    return [name for name in unloaded() if not run([modprobe, "--show-depends", name], check=False)]


def load(emit: Sink) -> None:
    """Load the modules. They are never unloaded, as other software may come to use them. Raises `LabError`."""
    if names := unloaded():
        emit(Note(f"loading kernel modules on this machine: {', '.join(names)}"))
        run([find_modprobe() or "modprobe", "--all", *names])
