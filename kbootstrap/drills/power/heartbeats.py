"""Heartbeats from hosts that are about to be powered off. The last heartbeat gives the actual time of the fault.

The power-off command is less precise: it may run for seconds before it acts, or return before the power is off.
"""

import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from kbootstrap.drills.power.watchdog import SWITCH_SECONDS
from kbootstrap.errors import CheckFailed, KbootstrapError
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

BEAT_SECONDS = 0.05
SILENT_SECONDS = 1.0
"""A host without a heartbeat for this long is considered down: twenty beats, because busy hosts miss some."""
DYING_SECONDS = 15.0
"""Timeout from the end of the power-off command: a power controller may hold the button for seconds."""
START_SECONDS = 5.0

SCRIPT = sh(t"timeout {SWITCH_SECONDS + DYING_SECONDS:.0f} sh -c 'while echo alive; do sleep {BEAT_SECONDS}; done'")
"""Script that prints heartbeats. It exits on its own if the host is not powered off after all."""


@dataclass(slots=True)
class Heartbeats:
    """The time of each host's last heartbeat, in CLOCK_MONOTONIC seconds."""

    last: dict[str, float] = field(default_factory=dict)

    def wait_until_stopped(self) -> float:
        """Wait until all heartbeats stop, and return the time the first host went down (now, if there were none).

        Raises CheckFailed if a host stays up.
        """
        deadline = time.monotonic() + DYING_SECONDS
        # A copy, because other threads update it.
        while alive := [host for host, at in self.last.copy().items() if time.monotonic() - at < SILENT_SECONDS]:
            if time.monotonic() > deadline:
                raise CheckFailed(
                    f"{', '.join(alive)} is still up {DYING_SECONDS:.0f} s after it was powered off",
                    hint="power: {turn_off: …} in the inventory must cut the power immediately",
                )
            time.sleep(BEAT_SECONDS)
        return min(self.last.copy().values(), default=time.monotonic())


def start_heartbeats(connections: Mapping[str, Connection]) -> Heartbeats:
    """Start a heartbeat stream over SSH from each host, and wait for the first beat. Hosts without one are omitted."""
    heartbeats = Heartbeats()
    started = {host: threading.Event() for host in connections}

    def listen(host: str, connection: Connection) -> None:
        def beat(_line: str) -> None:
            heartbeats.last[host] = time.monotonic()
            started[host].set()

        with suppress(KbootstrapError):  # the host goes down
            connection.run_script(SCRIPT, timeout=SWITCH_SECONDS + 2 * DYING_SECONDS, on_line=beat)
        started[host].set()

    for host, connection in connections.items():
        threading.Thread(target=listen, args=(host, connection), name=f"life-{host}", daemon=True).start()
    deadline = time.monotonic() + START_SECONDS
    for event in started.values():
        event.wait(max(0.0, deadline - time.monotonic()))
    return heartbeats
