"""`history` and `unlock`: list a cluster's past runs, and release the lock of a stuck run."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.engine.journal import JournalEntry, parse_entries
from kbootstrap.engine.lock import UNLOCK, LockOwner, parse_owner_file
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import ACCESS_JOURNAL, HOST_JOURNAL, OWNER_FILE, LastLines
from kbootstrap.hosts.gather import query_hosts
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

LINES_READ = 2_000
"""The number of lines read from the end of each host's journal. A run writes two."""

DRILL_PREFIX = "drill run "
"""The prefix of a drill's command; the drill's name follows."""

STARTED = "started"
CUT_SHORT = "cut short"
"""The outcome of a run with no recorded end: it was killed or is still in progress."""


@dataclass(frozen=True, slots=True)
class PastRun:
    """A past run: its start time (ISO 8601, UTC), user and outcome."""

    run: str
    at: str
    who: str
    command: str
    outcome: str
    changes: int
    seconds: float
    error: str

    @property
    def drill(self) -> str:
        """The name of the failover drill that this run performed; empty if the run was not a drill."""
        return self.command.removeprefix(DRILL_PREFIX) if self.command.startswith(DRILL_PREFIX) else ""


@dataclass(frozen=True, slots=True)
class History:
    """The runs that changed something, newest last, and the hosts whose journals could not be read."""

    runs: tuple[PastRun, ...]
    unread: Mapping[str, KbootstrapError]


def read_history(cluster: Cluster) -> History:
    """Read and merge the journals of all reachable hosts."""
    lines: dict[str, None] = {}  # deduplicated: most lines are the same on all hosts
    journals = [LastLines(path, LINES_READ) for path in (HOST_JOURNAL, ACCESS_JOURNAL)]

    def read(host: Connection) -> None:
        facts = read_facts(host, journals)
        lines.update(dict.fromkeys(line for journal in journals for line in facts.get(journal, "").splitlines()))

    outcomes = query_hosts(cluster, read)
    unread = {name: error for name, error in outcomes.items() if error is not None}
    return History(merge_runs(parse_entries("\n".join(lines))), unread)


def merge_runs(entries: Iterable[JournalEntry]) -> tuple[PastRun, ...]:
    """Merge journal entries into one record per run. An end entry takes precedence over a start entry."""
    starts: dict[str, JournalEntry] = {}
    ends: dict[str, JournalEntry] = {}
    for entry in entries:
        (starts if entry.outcome == STARTED else ends).setdefault(entry.run, entry)
    runs = (
        PastRun(
            run=run,
            at=starts.get(run, last).at,
            who=last.who,
            command=last.command,
            outcome=last.outcome if run in ends else CUT_SHORT,
            changes=last.changes,
            seconds=last.seconds,
            error=last.error,
        )
        for run, last in (starts | ends).items()
    )
    return tuple(sorted(runs, key=lambda run: (run.at, run.run)))


def newest_drills(runs: Iterable[PastRun]) -> tuple[PastRun, ...]:
    """Return the latest run of each drill. `runs` must be sorted oldest first."""
    newest = {run.drill: run for run in runs if run.drill}
    return tuple(sorted(newest.values(), key=lambda run: run.at))


def lock_owners(connections: Mapping[str, Connection]) -> dict[str, LockOwner]:
    """Return the lock owner on each host, read from the note file next to the lock."""
    notes = on_all(connections, lambda _, connection: connection.run(sh(t"cat {OWNER_FILE} 2>/dev/null || true")).text)
    return {name: parsed[1] for name, note in notes.items() if (parsed := parse_owner_file(note)) is not None}


def release_locks(connections: Mapping[str, Connection]) -> dict[str, str]:
    """Release the lock on every host. Return each host's output: `not locked`, or `released` with the owner's note."""
    return on_all(connections, lambda _, connection: connection.run_script(UNLOCK).require().text)


def format_lock_age(owner: LockOwner) -> str:
    """Return how long the cluster lock has been held, such as `90 s`, `5 min` or `3 h`."""
    seconds = int(owner.age(datetime.now(UTC)).total_seconds())
    return f"{seconds} s" if seconds < 120 else f"{seconds // 60} min" if seconds < 7200 else f"{seconds // 3600} h"
