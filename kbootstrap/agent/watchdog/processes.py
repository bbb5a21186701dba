"""What /proc and systemd say about the processes of daemons."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from kbootstrap.agent.programs import run
from kbootstrap.agent.system import read
from kbootstrap.agent.watchdog.rules import Process


class MainProcess(NamedTuple):
    """A unit's main PID, or 0. The unit is not active while it is starting or stopping."""

    pid: int
    is_active: bool


def main_processes(units: Sequence[str], scale: float) -> dict[str, MainProcess]:
    """Ask systemd for the main process of each unit. Raises Failure."""
    blocks = run("systemctl", "show", "--property=ActiveState,MainPID", *units, scale=max(1, scale)).split("\n\n")
    return {
        unit: MainProcess(int(_field(block, "MainPID=") or 0), _field(block, "ActiveState=") in ("active", "reloading"))
        for unit, block in zip(units, blocks)
    }


def sample_process(pid: int) -> Process | None:
    """Sample a process; None if it has ended."""
    if not (status := read(f"/proc/{pid}/status")):
        return None
    return Process(pid, _field(status, "\nState:\t")[:1], int(_field(status, "\nvoluntary_ctxt_switches:") or 0))


def is_busy(processes: Iterable[Process]) -> bool:
    """Whether a thread runs, waits for a CPU or a disk, or is stopped, which has a rule of its own."""
    for process in processes:
        with suppress(FileNotFoundError, ProcessLookupError):
            for thread in os.listdir(f"/proc/{process.pid}/task"):
                if read(f"/proc/{process.pid}/task/{thread}/stat").rpartition(") ")[2][:1] in ("R", "D", "T", "t"):
                    return True
    return False


def _field(text: str, label: str) -> str:
    return text.partition(label)[2].partition("\n")[0]
