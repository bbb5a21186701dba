"""Run the backup script of etcd hosts (components/etcd/backup.py) over SSH."""

import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress

from kbootstrap.agent.backup.config import PREFIX
from kbootstrap.agent.batch import BUSY_EXIT_CODE, USAGE_EXIT_CODE
from kbootstrap.components.etcd.backup import DIRECTORY, LAST_RESULT, LIMITS, SCRIPT, TARGET_CACHE, TIMER
from kbootstrap.errors import Advice, CommandFailed, KbootstrapError, Locked
from kbootstrap.events import Note, PhaseFinished, PhaseStarted, Sink
from kbootstrap.facts.installed.backups import HostBackups, UnmountedTargets
from kbootstrap.facts.installed.changes import HostChanges
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection, Result

BACKUPS = HostBackups(DIRECTORY, TARGET_CACHE, LAST_RESULT, TIMER)
CHANGES = HostChanges(SCRIPT)
UNMOUNTED = UnmountedTargets(SCRIPT)

RUN_SECONDS = 3 * 3600.0
"""Timeout for one backup, or for verifying all copies; the same as in the systemd unit."""
LIST_SECONDS = 180.0

_AFTER_SNAPSHOT = ("CPUQuota=100%", "CPUWeight=20", "IOWeight=20")
"""The limits once etcd has streamed the snapshot. The rest need only yield to it, and somebody is waiting."""
_NOT_FOUND = 127


def take_backup(connection: Connection, emit: Sink) -> str:
    """Take a backup on a host, copy it to the backup targets, prune old backups, and return the new backup's ID.

    Raises CommandFailed, or Locked if another backup does not finish in time.
    """
    scope = _new_scope()
    with ExitStack() as current_phase:
        errors: list[str] = []

        def finish(part: str, started: float) -> None:
            error = errors.pop() if errors else None
            emit(PhaseFinished(part, connection.name, time.monotonic() - started, 0, error))

        def on_line(line: str) -> None:
            """Report a new progress phase when the host's backup script prints `begin PART`; `failed WHY` fails it."""
            word, _, part = line.partition(" ")
            if word == "begin":
                current_phase.close()
                emit(PhaseStarted(part, connection.name))
                current_phase.callback(finish, part, time.monotonic())
                if part == "compare":
                    with suppress(KbootstrapError):  # the backup then only takes longer
                        connection.run(sh(t"systemctl set-property --runtime {scope} {_AFTER_SNAPSHOT}"))
            elif word == "failed":
                errors.append(part)
            elif word == "warning":
                emit(Note(part, connection.name, "warning"))

        result = _run_script(connection, ("run",), RUN_SECONDS, on_line, scope=scope)
        return _require_success(result, "the backup failed").text.splitlines()[-1]


def refresh(connection: Connection) -> None:
    """Have the host list the backups at all targets again, updating its cached listing. Raises CommandFailed."""
    _require_success(_run_script(connection, ("refresh",), LIST_SECONDS), "the backup targets cannot be listed")


def show_other_lines(connection: Connection, target: str) -> list[list[str]]:
    """Return the fork, the bytes and the newest backup of each other line at a target. Raises CommandFailed."""
    result = _run_script(connection, ("show-others", target), LIST_SECONDS)
    if result.exit_code == USAGE_EXIT_CODE:  # the host has not had an `up` of this release
        return []
    return [line.split(",") for line in _require_success(result, f"{target} cannot be listed").text.splitlines()]


def verify(connection: Connection, location: str, backup: str | None) -> Result:
    """Verify the digests of one backup, or of all, at a location. The result's exit code is 1 if a copy is damaged."""
    arguments = ("verify", location, *((backup,) if backup else ()))
    return _run_script(connection, arguments, RUN_SECONDS, scope=_new_scope())


def prune(connection: Connection, location: str, *, dry_run: bool) -> list[str]:
    """Delete a location's expired backups, unless `dry_run`. Return `LOCATION ID` for each. Raises CommandFailed."""
    result = _run_script(connection, ("prune", location, *(("plan",) if dry_run else ())), RUN_SECONDS)
    return _require_success(result, f"the backups at {location} could not be pruned").text.splitlines()


def _new_scope() -> str:
    return f"kbootstrap-backup-{secrets.token_hex(4)}.scope"


def _run_script(
    connection: Connection,
    arguments: Sequence[str],
    timeout: float,
    on_line: Callable[[str], None] | None = None,
    *,
    scope: str = "",
) -> Result:
    """Run the script. With a `scope`, it runs in a systemd scope of that name, with the limits of the backup's unit."""
    limits = (f"--property={name}={value}" for name, value in LIMITS.items())
    # Through a shell, because systemd-run has no distinct exit code for a missing executable.
    in_scope = ("systemd-run", "--quiet", "--scope", f"--unit={scope}", *limits, "sh", "-c", 'exec "$0" "$@"')
    command = sh(t"{(*(in_scope if scope else ()), SCRIPT, *arguments)}")
    result = connection.run(command, timeout=timeout, on_line=on_line)
    if result.exit_code == BUSY_EXIT_CODE:
        raise Locked(result.errors.removeprefix(PREFIX), host=result.host, hint="wait until it has finished")
    if result.exit_code == _NOT_FOUND:
        hint = Advice("{}; if another tool manages the cluster: {}", "up", "backup run")
        raise CommandFailed("the backup script is not installed on the host yet", host=result.host, hint=hint)
    return result


def last_error(result: Result) -> str:
    """The backup script's own last error message, or else the last line of stderr."""
    own = [line.removeprefix(PREFIX) for line in result.errors.splitlines() if line.startswith(PREFIX)]
    return own[-1] if own else result.errors.rpartition("\n")[2]


def _require_success(result: Result, what: str) -> Result:
    """Return a successful result, or raise CommandFailed with the script's last error message."""
    if result.ok:
        return result
    raise CommandFailed(
        last_error(result) or what,
        host=result.host,
        command=result.command,
        output=result.errors or None,
        hint=Advice("earlier backups are not affected: {}", "backup list"),
    )
