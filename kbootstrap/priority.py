"""CPU priority for measuring processes."""

import os
from contextlib import suppress
from pathlib import Path

NICENESS = -10
AUTOGROUP = Path("/proc/self/autogroup")


def go_first() -> None:
    """Raise this process's priority so that local load does not skew measurements. Only effective as root.

    With autogroup scheduling, niceness applies between sessions, so the group's is set too (see sched(7)).
    """
    with suppress(OSError):
        os.nice(NICENESS)
        AUTOGROUP.write_text(str(NICENESS))
