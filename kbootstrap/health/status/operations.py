"""The runs on a cluster: its lock, unfinished operations and drills, and the inventory that they have recorded."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.engine.journal import parse_entries
from kbootstrap.engine.lock import LockOwner, parse_owner_file
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.drills import DrillMarker, DrillMarkerFile
from kbootstrap.facts.installed.runs import HOST_JOURNAL, OWNER_FILE, LastLines, LockOwnerFile
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.records.admission import DEPARTURES
from kbootstrap.records.history import PastRun, merge_runs, newest_drills
from kbootstrap.records.record import Unfinished

_JOURNAL = LastLines(HOST_JOURNAL, 100)
"""The start and end entries of recent runs: enough for two suites of drills."""
_LOCK = LockOwnerFile(OWNER_FILE)
_DRILL = DrillMarkerFile()

RUN_FACTS = (_JOURNAL, _LOCK, _DRILL)


@dataclass(frozen=True, slots=True)
class RunsState:
    """What the hosts have recorded of past and current runs."""

    lock: LockOwner | None
    last: PastRun | None
    drills: Mapping[str, DrillMarker]
    """The marker files that running or interrupted drills have left, by host."""
    last_drills: tuple[PastRun, ...]
    """The latest run of each drill, from any machine, oldest first."""
    unfinished: tuple[Unfinished, ...] = ()
    """The operations that have begun and not ended, oldest first; empty if the runtime checks were skipped."""
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    inventory_problems: tuple[Problem, ...] = ()

    @property
    def leaving(self) -> set[str]:
        """The hosts whose removal or replacement is unfinished."""
        return {host for operation in self.unfinished if operation.kind in DEPARTURES for host in operation.hosts}


def runs_state(facts: Mapping[str, Facts]) -> RunsState:
    """Evaluate the RUN_FACTS of the hosts that could be read."""
    lines = dict.fromkeys(line for facts in facts.values() for line in facts[_JOURNAL].splitlines())  # most are equal
    runs = merge_runs(parse_entries("\n".join(lines)))
    locks = (note[1] for facts in facts.values() if (note := parse_owner_file(facts[_LOCK])) is not None)
    return RunsState(
        lock=next(locks, None),
        last=next(iter(runs[-1:]), None),
        drills={name: mark for name, facts in facts.items() if (mark := facts[_DRILL]) is not None},
        last_drills=newest_drills(runs),
    )
