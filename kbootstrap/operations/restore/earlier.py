"""How far the last restore or recovery has come, according to the hosts."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, auto
from pathlib import PurePosixPath

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.layouts.kubeadm import find_manifest
from kbootstrap.operations.restore.steps import FENCE
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.record import holds_record
from kbootstrap.records.restore_record import DONE, IN_PROGRESS, RECORD_FACTS, RestoreRecord, last_restore, read_record
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

ATTEMPT = "restore"
"""The key in a run's memory for the ID of its RestoreRecord."""

_CANNOT_SERVE = Succeeds(
    sh(
        t'{find_manifest(kube_apiserver.UNIT)}[ ! -e "$manifest" ] &&'
        t" {{ [ -e {FENCE} ] || [ ! -e {unit_path(kube_apiserver.UNIT)} ]; }}"
    )
)


class Progress(Enum):
    """The states of a restore."""

    BEGUN = auto()
    """No data was replaced, and some API servers may still run."""
    HALTED = auto()
    """No API server has run since it stopped them, so starting over loses nothing."""
    REPLACED = auto()
    """etcd has the restored data, and may have accepted writes since."""
    FINISHED = auto()
    UNDOING = auto()


@dataclass(frozen=True, slots=True)
class Earlier:
    """The last restore or recovery, and what it has left on the connected etcd hosts."""

    record: RestoreRecord
    progress: Progress
    moved: frozenset[str]
    """The hosts whose previous data, if they had any, is aside."""
    aside: frozenset[str]
    """The hosts that have data aside."""
    with_data: frozenset[str]
    """The hosts that have data in place."""
    is_taken_over: bool
    """Whether this is the work of the operation that the run takes over, and not of one before it."""

    @property
    def is_unfinished(self) -> bool:
        return self.progress != Progress.FINISHED

    @property
    def may_have_writes(self) -> bool:
        """Whether an undo may discard writes."""
        return self.is_replaced or (self.progress == Progress.UNDOING and bool(self.moved))

    @property
    def is_replaced(self) -> bool:
        """Whether the cluster runs on the restored data, or only has to be started."""
        return self.progress in (Progress.REPLACED, Progress.FINISHED)

    @property
    def is_provisional(self) -> bool:
        """Whether the data that counts is that from before the restore."""
        return self.progress in (Progress.HALTED, Progress.UNDOING)

    @property
    def with_previous_data(self) -> frozenset[str]:
        """The hosts that have their data from before the restore, aside or in place."""
        return self.aside | (self.with_data - self.moved)


def read_earlier(run: Run) -> Earlier | None:
    """Read the state of the last restore or recovery; None if the hosts know of none."""
    hosts = {name: host for name, host in run.connections.items() if holds_record(run.cluster.host(name))}
    host_facts = on_all(hosts, lambda _name, host: read_facts(host, (*RECORD_FACTS, _CANNOT_SERVE)))
    unfinished = last_restore(host_facts.values(), IN_PROGRESS)
    if (record := unfinished or last_restore(host_facts.values(), DONE)) is None:
        return None
    paths = (record.moved, *(record.aside / name for name in ("moved", "member", "restored")), PurePosixPath("member"))
    members = member_setups(run.cluster, hosts)

    def existing(name: str, host: Connection) -> set[PurePosixPath]:
        tests = {path: Succeeds(sh(t"[ -e {members[name].data / path} ]")) for path in paths}
        facts = read_facts(host, [*tests.values()])
        return {path for path, test in tests.items() if facts[test]}

    present = on_all({name: host for name, host in hosts.items() if name in members}, existing)
    replaced, moved, aside, reverted, with_data = (
        frozenset(n for n in present if path in present[n]) for path in paths
    )
    if not unfinished:
        progress = Progress.FINISHED
    elif record.undoing or (reverted and not record.attempt):  # earlier releases did not mark an undo
        progress = Progress.UNDOING
    elif _is_halted(run, record, host_facts, has_moved=bool(moved)):
        progress = Progress.HALTED
    else:
        progress = Progress.REPLACED if replaced else Progress.BEGUN
    return Earlier(record, progress, moved | aside, aside, with_data, _is_taken_over(run, record))


def _is_taken_over(run: Run, record: RestoreRecord) -> bool:
    if ATTEMPT in run.memory:
        return run.memory[ATTEMPT] == record.id
    return any(operation.run == record.run for operation in run.taken_over)


def _is_halted(run: Run, record: RestoreRecord, facts: Mapping[str, Facts], *, has_moved: bool) -> bool:
    """Whether the API has been down since the restore stopped it. Data is moved only after all hosts are fenced."""
    if any(read_record(facts, DONE) == record for facts in facts.values()):
        return False
    hosts = [facts for name, facts in facts.items() if run.cluster.host(name).is_control_plane]
    marked = [facts for facts in hosts if (own := read_record(facts, IN_PROGRESS)) and own.run == record.run]
    return bool(marked) and all(facts[_CANNOT_SERVE] for facts in (marked if has_moved else hosts))


def succeeding(earlier: Earlier | None, record: RestoreRecord) -> RestoreRecord:
    """Return a new record, adapted so that an undo skips an earlier restore that never took effect."""
    if earlier and record.began <= earlier.record.began:  # it orders the records, and clocks may differ
        began = datetime.fromisoformat(earlier.record.began) + timedelta(seconds=1)
        record = record.model_copy(update={"began": began.isoformat()})
    if earlier is None or not earlier.is_provisional:
        return record
    bump = max(record.bump, earlier.record.bump)
    return record.model_copy(update={"run": earlier.record.run, "attempt": record.run, "bump": bump})
