"""Stops the processes of pods for a moment, with the kernel's cgroup freezer.

It freezes the pod's cgroup: that stops all containers at once, also one that starts meanwhile. The runtime is not
asked, because containerd recreates a container that it has paused if it restarts.
"""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.batch import explained
from kbootstrap.agent.programs import call
from kbootstrap.agent.system import Failure, read
from kbootstrap.agent.volumes.config import Config

_POD = re.compile(r"^\d+:(freezer|):/(.*?pod([0-9a-f_-]{36})[^/\n]*)", re.MULTILINE)
_TURN_SECONDS = 10
_MAX_TURNS = 6
_CLOCK_SECONDS = 1
"""By how much the nodes' clocks may differ."""


class Freezer(NamedTuple):
    """The file that freezes a cgroup, its two values, and the file that shows when all processes have stopped."""

    control: Path
    on: str
    off: str
    state: Path
    stopped: str

    @property
    def is_frozen(self) -> bool:
        return self.stopped in read(str(self.state))


def find_freezers(config: Config, uids: Collection[str]) -> list[Freezer]:
    """Return the freezers of those pods that have a process, with cgroup v1 or v2."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        for is_v1, path, uid in _POD.findall(read(f"{process}/cgroup")):
            if uid.replace("_", "-") not in uids:
                continue
            if is_v1:
                file = Path(config.cgroups, "freezer", path, "freezer.state")
                found.add(Freezer(file, "FROZEN", "THAWED", file, "FROZEN"))
            else:
                file = Path(config.cgroups, path, "cgroup.freeze")
                found.add(Freezer(file, "1", "0", file.with_name("cgroup.events"), "frozen 1"))
    return sorted(freezer for freezer in found if freezer.control.exists())


def seconds_until_turn(config: Config, seconds: float, now: float) -> float:
    """Return how long a freeze of this length must wait. Nodes take turns by the clock, or all replicas would stop."""
    turns = min(len(config.hosts), _MAX_TURNS)
    elapsed = (now - sorted(config.hosts).index(config.host) * _TURN_SECONDS) % (turns * _TURN_SECONDS)
    return 0 if turns == 1 or elapsed + seconds + _CLOCK_SECONDS <= _TURN_SECONDS else turns * _TURN_SECONDS - elapsed


@contextmanager
def frozen(freezers: Sequence[Freezer], seconds: float) -> Iterator[float]:
    """Freeze cgroups for at most `seconds`, and yield the monotonic time at which that began.

    Raises Failure, also at the end if they have not stayed frozen.
    """
    # A unit of its own thaws them even if this process hangs, or is killed with its whole unit or session.
    thaw = "; ".join(f"echo {freezer.off} >{shlex.quote(str(freezer.control))}" for freezer in freezers)
    unit = ("--quiet", "--collect", "--service-type=exec", "--property=OOMScoreAdjust=-1000")
    with explained("the thaw cannot be scheduled"):
        call(("systemd-run", *unit, "--description=Thaw pods", "sh", "-c", f"sleep {seconds}; {thaw}; true"), 30)
    began = time.monotonic()
    try:
        while waiting := [freezer for freezer in freezers if not freezer.is_frozen]:
            if time.monotonic() > began + seconds / 2:
                raise Failure("its pods did not stop in time")
            for freezer in waiting:  # cgroup v1 may need to be told again
                freezer.control.write_text(freezer.on)
            time.sleep(0.005)
        yield began
        if not all(freezer.is_frozen for freezer in freezers):
            raise Failure("its pods were thawed before the copy was complete")
    finally:
        for freezer in freezers:
            with suppress(OSError):  # the pod may be gone
                freezer.control.write_text(freezer.off)
