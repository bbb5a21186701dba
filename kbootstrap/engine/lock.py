"""The cluster lock. It is held on the hosts, so that users on different machines cannot run at the same time.

The lock is an flock held by a process in an SSH session. If the owner or its network dies, the session ends and the
lock is released, so a `kill -9` leaves nothing to clean up. A file next to the lock identifies the owner.
"""

import getpass
import json
import secrets
import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from kbootstrap.engine.journal import current_time
from kbootstrap.engine.version_record import RECORDED_VERSION, require_not_newer
from kbootstrap.errors import CommandFailed, Locked
from kbootstrap.facts.installed.runs import LOCK_FILE, OWNER_FILE
from kbootstrap.formats import from_value, to_value
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection

RUN_TIME = "%Y%m%d-%H%M%S"
"""Format of the timestamp that starts a run ID."""

RELEASE_SECONDS = 3
"""Time to wait for a host to notice that the lock's owner died, so that a run can start right after a `kill -9`."""

MAX_LOCK_AGE = timedelta(days=7)
"""The lock expires after this time regardless of its owner. Rolling out to a thousand hosts with pauses takes days."""


@dataclass(frozen=True, slots=True)
class LockOwner:
    """The holder of a lock: `user@machine`, run ID, command and start time (ISO 8601, UTC)."""

    who: str
    run: str
    command: str
    since: str

    def age(self, now: datetime) -> timedelta:
        """Return how long the lock has been held."""
        return now - datetime.fromisoformat(self.since)


def new_owner(command: str) -> LockOwner:
    """Return the LockOwner for a new run of `command` by the current user on this machine."""
    run = f"{datetime.now(UTC):{RUN_TIME}}-{secrets.token_hex(2)}"
    return LockOwner(f"{getpass.getuser()}@{socket.gethostname()}", run, command, current_time())


def run_start_time(run: str) -> datetime:
    """Parse a run's start time, to the second, from its ID."""
    return datetime.strptime(run.rpartition("-")[0], RUN_TIME).replace(tzinfo=UTC)


@contextmanager
def hold_lock(connections: Mapping[str, Connection], owner: LockOwner) -> Iterator[None]:
    """Hold the cluster lock on all these hosts until the context exits.

    Raises Locked if a host is already locked, and PreflightFailed if a newer kbootstrap has changed one.
    """
    command = _hold_command(owner)
    holds = [ExitStack() for _ in connections]
    most = max(1, len(connections))
    try:
        with ThreadPoolExecutor(most) as pool:
            taken = [
                pool.submit(_hold, connection, command, hold)
                for connection, hold in zip(connections.values(), holds, strict=True)
            ]
        for future in taken:
            future.result()
        yield
    finally:
        with ThreadPoolExecutor(most) as pool:
            list(pool.map(ExitStack.close, holds))


def _hold(connection: Connection, command: Script, stack: ExitStack) -> None:
    response = stack.enter_context(connection.hold(command))
    state, _, version = response.strip().partition(" ")
    if state != "held":
        raise _lock_error(connection.name, response)
    require_not_newer(connection.name, version)


def _hold_command(owner: LockOwner) -> Script:
    note = json.dumps(to_value(owner))
    seconds = int(MAX_LOCK_AGE.total_seconds())
    return sh(
        t"umask 022; mkdir -p {LOCK_FILE.rpartition('/')[0]}; exec 9>>{LOCK_FILE}; "
        t"if flock --timeout {RELEASE_SECONDS} 9; then printf '%s %s' $$ {note} >{OWNER_FILE}; "
        t'echo "held $({RECORDED_VERSION.command} 2>/dev/null)"; '
        t"timeout {seconds} cat >/dev/null 9>&-; rm -f {OWNER_FILE}; "
        t"else printf 'busy '; cat {OWNER_FILE} 2>/dev/null; echo; fi"
    )


def parse_owner_file(text: str) -> tuple[int, LockOwner] | None:
    """Parse the PID and owner from a lock's owner file. Return None if it is malformed."""
    pid, _, note = text.strip().partition(" ")
    try:
        return int(pid), from_value(LockOwner, json.loads(note))
    except ValueError:
        return None


def _lock_error(host: str, response: str) -> Exception:
    head, _, rest = response.strip().partition(" ")
    if head != "busy":
        return CommandFailed("cannot acquire the lock on the cluster", host=host, output=response or "no response")
    note = parse_owner_file(rest)
    if note is None:
        return Locked("another run is about to change this cluster", host=host, hint="try again in a moment")
    return locked_error(host, note[1])


def locked_error(host: str, owner: LockOwner) -> Locked:
    """Return the error that says who holds the lock on a host."""
    age = int(owner.age(datetime.now(UTC)).total_seconds())
    return Locked(
        f"{owner.who} is running `{owner.command}` on this cluster, started {age} s ago (run {owner.run})",
        host=host,
        hint="wait for it to finish; if it is stuck, `kbootstrap unlock` releases its lock",
    )


UNLOCK = sh(t"""\
[ -e {OWNER_FILE} ] || {{ echo 'not locked'; exit 0; }}
read -r pid note <{OWNER_FILE}
[ ! -e {LOCK_FILE} ] || ! flock --nonblock {LOCK_FILE} true || {{ rm -f {OWNER_FILE}; echo 'not locked'; exit 0; }}
[ -d "/proc/$pid" ] && pkill -TERM -P "$pid" && sleep 0.1
kill -TERM "$pid" 2>/dev/null || true
rm -f {OWNER_FILE}
echo "released: $note"
""")
"""Shell script that terminates the process holding a host's lock, regardless of its owner."""
