"""Waiting for a host to reboot."""

import time

from kbootstrap.errors import CheckFailed, CommandFailed, KbootstrapError, Unreachable
from kbootstrap.facts.system.boot import BOOT_ID
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll

READ_TIMEOUT = 10.0
POLL_SECONDS = 0.5
"""Polling interval. A host does not announce that it is going down."""


def read_boot_id(connection: Connection) -> str:
    """Read the host's boot ID."""
    result = connection.run(f"cat {BOOT_ID}", timeout=READ_TIMEOUT)
    return result.require("cannot read the host's boot ID").text


def wait_for_reboot(connection: Connection, before: str, timeout: float) -> None:
    """Wait until the host's boot ID differs from `before`, reconnecting as needed. Raises CheckFailed."""
    deadline = time.monotonic() + timeout

    def has_rebooted() -> bool:
        try:
            return read_boot_id(connection) != before
        except KbootstrapError:
            connection.reconnect(timeout=max(1.0, deadline - time.monotonic()))
            return read_boot_id(connection) != before

    last: KbootstrapError | None = None
    try:
        if poll(has_rebooted, timeout, POLL_SECONDS, ignoring=(Unreachable, CommandFailed)):
            return
    except (Unreachable, CommandFailed) as error:
        last = error
    raise CheckFailed(
        f"did not come back from the reboot within {timeout:.0f} s",
        host=connection.name,
        output=str(last) if last else "the host responds, but has not rebooted",
        hint="check its console; once it is reachable, run the same command again",
    ) from last
