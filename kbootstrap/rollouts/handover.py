"""Let a changed controller-manager or scheduler lead. A standby does none of its work, so nothing else tests it."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress

from kbootstrap.errors import KbootstrapError
from kbootstrap.transport.connection import Connection

HOLD_SECONDS = 60
"""After this time, before scaling, the hosts end a handover by themselves. A laptop that sleeps closes no session."""
ELECTION_SECONDS = 20
"""More than the longest failover, which `LEADER_ELECTION` derives."""

_UNTESTED = "/run/kbootstrap/untested-leader"


@contextmanager
def leading(host: Connection, others: Mapping[str, Connection], units: Collection[str]) -> Iterator[None]:
    """Keep `units` stopped on the other hosts during the block.

    If the run dies meanwhile, they start again, and `host` steps down until one of them leads.
    """
    names, wait = " ".join(units), f"timeout --foreground {round(HOLD_SECONDS * host.scale)} cat >/dev/null"
    start = f"systemctl start --no-block {names}"
    step_down = f"systemctl stop {names}; sleep {round(ELECTION_SECONDS * host.scale)}; {start}"
    with ExitStack() as holds:
        if others:
            watch = f"touch {_UNTESTED}; echo; {wait}; if rm {_UNTESTED}; then {step_down}; fi"
            holds.enter_context(host.hold(f"trap '' HUP PIPE; {watch} 2>/dev/null"))
            holds.callback(_confirm, host)
        for other in others.values():
            holds.enter_context(other.hold(f"trap '' HUP PIPE; systemctl stop {names}; echo; {wait}; {start}"))
        yield


def _confirm(host: Connection) -> None:
    with suppress(KbootstrapError):
        host.run(f"rm -f {_UNTESTED}")
