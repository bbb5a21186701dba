"""What `restore`, its undo and `recover` do next, given what the hosts show. Pure logic without side effects."""

from dataclasses import dataclass
from enum import Enum, auto

from kbootstrap.backups.archives.sources import LATEST
from kbootstrap.operations.restore.earlier import Earlier, Progress
from kbootstrap.records.restore_record import RestoreRecord


class Action(Enum):
    """What a run does."""

    RESTORE = auto()
    """Replace etcd's data with a backup's."""
    RECOVER = auto()
    """Replace etcd's data with that of a surviving member."""
    UNDO = auto()
    """Put back the data from before the last restore or recovery."""
    COMPLETE = auto()
    """Start the cluster on the data that an earlier run has put in place. It may have accepted writes since."""
    DISCARD = auto()
    """Remove the snapshot of an unfinished restore that has not touched etcd. The restore before it stays."""
    REFUSE_PARTLY_UNDONE = auto()
    REFUSE_NOTHING_TO_UNDO = auto()


@dataclass(frozen=True, slots=True)
class Observed:
    """The state of the hosts, as far as it decides the action."""

    earlier: Earlier | None
    """The last restore or recovery."""
    takes_over: bool
    """Whether the run takes over an unfinished restore, undo or recovery. That need not have become `earlier` yet."""
    has_leader: bool = False
    """Whether a remaining etcd member has a leader. Only `recover` reads this."""


@dataclass(frozen=True, slots=True)
class RestoreWanted:
    """A `restore` of the backup that the user has `selected`, such as `latest --to 10m ago`; `resume` need not."""

    selected: str
    resumed: str | None = None
    """With `resume`: what the unfinished restore has resolved its selection to; empty if it has not come that far."""
    selected_before: str | None = None
    """The selection of the unfinished restore, if its record has that."""
    found: str = ""
    """What the selection has resolved to, once its backup is open: `ID`, or `ID --to REVISION`."""


@dataclass(frozen=True, slots=True)
class UndoWanted:
    """A `restore --undo`."""


@dataclass(frozen=True, slots=True)
class RecoveryWanted:
    """A `recover`, from the newest data or that of `survivor`."""

    survivor: str | None = None


@dataclass(frozen=True, slots=True)
class Decision:
    """An action, and the backup and revision that it must keep from an unfinished restore, if any."""

    action: Action
    target: str = ""


def next_action(observed: Observed, wanted: RestoreWanted | UndoWanted | RecoveryWanted) -> Decision:
    """Decide what a run does. Like `resume`, a restore of the same data completes an unfinished one."""
    match wanted:
        case RestoreWanted():
            return _restore(observed.earlier, wanted)
        case UndoWanted():
            return Decision(_undo(observed))
        case RecoveryWanted():
            return Decision(_recover(observed, wanted))


def _restore(earlier: Earlier | None, wanted: RestoreWanted) -> Decision:
    selects_other_data = wanted.selected and wanted.selected_before not in (None, wanted.selected)  # after `resume --`
    resumes = wanted.resumed is not None and not selects_other_data
    target = (wanted.resumed or "") if resumes else ""
    if earlier is None:
        return Decision(Action.RESTORE, target)
    if resumes and earlier.is_taken_over and earlier.progress == Progress.UNDOING:
        return Decision(Action.REFUSE_PARTLY_UNDONE)
    if resumes and earlier.is_taken_over and earlier.is_replaced:
        return Decision(Action.COMPLETE, target)
    if _has_served(earlier, wanted) and _selects_its_data(earlier.record, wanted):
        return Decision(Action.COMPLETE, earlier.record.arguments)
    # `latest` and relative times have moved on since the same command was interrupted.
    is_repeated = wanted.selected and earlier.progress == Progress.HALTED and earlier.record.request == wanted.selected
    return Decision(Action.RESTORE, target or (earlier.record.arguments if is_repeated else ""))


def _has_served(earlier: Earlier, wanted: RestoreWanted) -> bool:
    """Whether an unfinished restore has put data in place that may have newer writes, and that still exists."""
    is_open = earlier.is_unfinished or wanted.selected_before is not None  # otherwise, the run takes over an undo
    return earlier.is_taken_over and earlier.is_replaced and is_open and bool(earlier.with_data)


def _selects_its_data(record: RestoreRecord, wanted: RestoreWanted) -> bool:
    """Whether a restore is of the record's data. The same words are, except for `latest` if it is another snapshot.

    A relative time has moved on since. So has the end of continuous backups, which the running cluster is ahead of.
    """
    if record.arguments in (wanted.selected, wanted.found):
        return True
    has_changes = record.revision is not None or " --to " in wanted.found
    return bool(wanted.selected) and wanted.selected == record.request and (wanted.selected != LATEST or has_changes)


def _undo(observed: Observed) -> Action:
    earlier = observed.earlier
    if earlier is None:
        return Action.DISCARD if observed.takes_over else Action.REFUSE_NOTHING_TO_UNDO
    is_older = observed.takes_over and earlier.is_replaced and not earlier.is_taken_over
    return Action.DISCARD if is_older else Action.UNDO


def _recover(observed: Observed, wanted: RecoveryWanted) -> Action:
    earlier = observed.earlier
    if earlier is None or not earlier.record.survivor or wanted.survivor not in (None, earlier.record.survivor):
        return Action.RECOVER
    return Action.COMPLETE if observed.has_leader and earlier.is_replaced and earlier.is_taken_over else Action.RECOVER
