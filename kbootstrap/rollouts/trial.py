"""The trial of one task on a serving host. `run_trial` is the whole procedure."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass

from kbootstrap.components.etcd.alarms import DISARM
from kbootstrap.engine.plan import Task
from kbootstrap.engine.playbook import Phase
from kbootstrap.engine.runner import Work, holding
from kbootstrap.errors import CheckFailed, CommandFailed, KbootstrapError
from kbootstrap.events import Note
from kbootstrap.rollouts import baselines, rollback
from kbootstrap.rollouts.host_test import HostTest
from kbootstrap.rollouts.outcomes import LeftChanged, NotBegun, Outcome, Passed, RolledBack, StillFails
from kbootstrap.rollouts.restarts import STAY_UP_SECONDS, RestartedUnits
from kbootstrap.rollouts.terms import SmokeTestFailed, Terms
from kbootstrap.rollouts.watch import HostWatch
from kbootstrap.smoke.nodes import NETWORK_ITEMS
from kbootstrap.smoke.results import Item

type Guard = Callable[[], AbstractContextManager[None]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Trial:
    """A task, and how it is tried."""

    phase: Phase
    task: Task
    test: HostTest
    units: tuple[str, ...]
    """The units that must stay up."""
    has_smoke_test: bool
    rolls_back: bool
    around_test: Sequence[Guard]
    """The guards that the phase lists between `undo` and `smoke-test`. Their failure is rolled back too."""
    around_change: Sequence[Guard]
    """Those that it lists after both."""
    is_first: bool
    """Whether its host is the first of its kind in the phase, and is watched for longer."""
    is_routine: bool
    """Whether it changes our daemons on a worker like several before it. Its units are checked later, not awaited."""
    is_drained: bool
    watches_node: bool

    @property
    def terms(self) -> Terms:
        return self.test.terms

    @property
    def key(self) -> str:
        """The key of its baseline in the operation's memory."""
        return baselines.key_of(self.task)


def run_trial(trial: Trial, work: Work) -> Outcome:
    """Save a host's files, note what works, apply the change, pass the gates, test, and roll back after a failure."""
    changed: HostWatch | None = None
    harm: LeftChanged | None = None
    with _saved_files(trial) as obstacle:
        try:
            with holding(make() for make in trial.around_test), _baseline(trial) as watch:
                with holding(make() for make in trial.around_change):
                    changed = watch
                    work.apply(watch.look_early if trial.units else None)
                    watch.pass_gates(trial.phase.gates, is_patient=trial.is_first or trial.is_drained)
                if harm := _smoke_test(trial, watch):
                    raise harm.error
                watch.units.wait(0 if trial.is_routine else STAY_UP_SECONDS)
        except KbootstrapError as error:
            if changed is None:
                return NotBegun(error)
            stopped, stale_pods = (harm.stopped, harm.stale_pods) if harm else ((), ())
            if not (trial.rolls_back and isinstance(error, CheckFailed | CommandFailed)):
                return LeftChanged(error, stopped=stopped, stale_pods=stale_pods)
            if obstacle:
                return LeftChanged(error, obstacle, stopped, stale_pods=stale_pods)
            return _roll_back(trial, work, changed, error, stale_pods)
    return Passed(watch)


def _saved_files(trial: Trial) -> AbstractContextManager[str]:
    """Keep copies of the files that the task replaces. Yield why it cannot be rolled back, if it should be."""
    if not trial.rolls_back:
        return nullcontext("")
    earlier = "it had a change from an earlier run already" if baselines.recall(trial.terms.memory, trial.key) else ""
    return rollback.prepared(trial.test.connection, trial.task, earlier or trial.terms.obstacle_to_rollback)


def _new_watch(trial: Trial) -> HostWatch:
    return HostWatch(trial.test, RestartedUnits(trial.test.connection, trial.units), trial.is_drained)


@contextmanager
def _baseline(trial: Trial) -> Iterator[HostWatch]:
    """Yield a watch with what works now, or did before an earlier attempt. The hosts keep it until it passes."""
    memory, watch = trial.terms.memory, _new_watch(trial)
    earlier = baselines.recall(memory, trial.key)
    with trial.test.before() if trial.has_smoke_test and not earlier else nullcontext(earlier) as baseline:
        if baseline and trial.has_smoke_test:
            watch.with_baseline(baseline, watches_node=trial.watches_node)
        if watch.baseline and not earlier:
            baselines.remember(memory, trial.key, watch.baseline)
        yield watch
    baselines.forget(memory, trial.key)


def _smoke_test(trial: Trial, watch: HostWatch) -> LeftChanged | None:
    """Test the changed host. If it fails, keep it from harming the others, and find what it has harmed for good."""
    try:
        if trial.has_smoke_test:
            watch.compare(hand_over=not trial.terms.only_warns)
            watch.wait_until_calm(is_first=trial.is_first)
    except CheckFailed as error:
        items = error.items if isinstance(error, SmokeTestFailed) else ()
        stopped = trial.test.stop_failed(items)
        return LeftChanged(error, stopped=stopped, stale_pods=watch.new_pods() if {*items} & {*NETWORK_ITEMS} else ())
    return None


def _roll_back(
    trial: Trial, work: Work, before: HostWatch, error: KbootstrapError, stale_pods: Sequence[str]
) -> Outcome:
    """Restore the host's files, and test it again."""
    host, watch = trial.test.connection, _new_watch(trial)
    trial.terms.emit(Note(f"{error.message}: rolling the host back", host.name, "warning"))
    try:
        rollback.restore(host, trial.task)
    except KbootstrapError as failure:
        return LeftChanged(error, f"{failure.message}: {failure.last_line}", stale_pods=stale_pods)
    baselines.forget(trial.terms.memory, trial.key)
    try:
        work.wait_for_checks(watch.look_early if trial.units else None)
        if isinstance(error, SmokeTestFailed) and Item.ALARMS in error.items:
            host.run(DISARM).require("could not disarm the alarm that the change has raised")
        watch.pass_gates(trial.phase.gates, is_patient=False)
        if before.baseline:
            watch.with_baseline(before.baseline, watches_node=trial.watches_node).compare(hand_over=False)
    except KbootstrapError as failure:
        return StillFails(error, failure.message, stale_pods=stale_pods)
    return RolledBack(error, stale_pods=stale_pods)
