"""A run's trials: which hosts get which test, and whether the hosts that have passed stay healthy."""

import threading
from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, takewhile
from operator import attrgetter

from kbootstrap.engine.graph import TaskId
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.runner import Work, holding
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.grouping import grouped
from kbootstrap.guards.catalogue import SMOKE_TEST, UNDO
from kbootstrap.guards.drain_checks import DRAINED
from kbootstrap.planning.component import Subject
from kbootstrap.rollouts import baselines
from kbootstrap.rollouts.baselines import SmokeBaseline
from kbootstrap.rollouts.dns_test import require_dns_works
from kbootstrap.rollouts.harm import NodeHarmed
from kbootstrap.rollouts.host_test import HostTest
from kbootstrap.rollouts.outcomes import Failed, LeftChanged, NotBegun, Outcome, Passed
from kbootstrap.rollouts.restarts import SETTLE_SECONDS, STAY_UP_SECONDS, UNIT_CRASHING, RestartedUnits, started_units
from kbootstrap.rollouts.subjects import (
    CONTROLLERS,
    changed_registries,
    changed_sysctls,
    dns_change,
    kind_of,
    subjects_of,
)
from kbootstrap.rollouts.terms import Terms
from kbootstrap.rollouts.trial import Guard, Trial, run_trial
from kbootstrap.rollouts.watch import PAUSE_SECONDS, HostWatch
from kbootstrap.steps.effects import Restarts
from kbootstrap.transport.parallel import on_all, raise_failures
from kbootstrap.waiting import poll

WITH_PODS = 3
"""The number of nodes of each role and set of settings that get a pod in each phase. The first is also watched."""
DRAINED_SLACK = 3
"""A factor for the time that items may fail on a drained node, which harms nobody and may have just booted."""


@dataclass(slots=True)
class Rollout:
    """The trials of one plan. `guards_of` returns a task's other guards by name; `skipped` has those turned off."""

    terms: Terms
    plan: Plan
    guards_of: Callable[[Task], Mapping[str, Guard]]
    skipped: frozenset[str]
    passed: dict[TaskId, HostWatch] = field(default_factory=dict)
    failed: dict[TaskId, Failed] = field(default_factory=dict)
    harmed: dict[str, KbootstrapError] = field(default_factory=dict)
    """The hosts that have passed, and shown harm later."""
    _busy: set[str] = field(default_factory=set)
    _begun: Counter[Hashable] = field(default_factory=Counter)
    _looked_at: int = 0
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def run_task(self, task: Task, work: Work) -> None:
        """Do a task's work inside its guards: as a trial, if its phase is rolling or tests it. Raises its failure."""
        phase, guards = self.plan.phase(task.phase), self.guards_of(task)
        names = [name for name in phase.guards if name in guards or name in {SMOKE_TEST, UNDO} - self.skipped]
        if (dns := dns_change(task)) and SMOKE_TEST in names:
            require_dns_works(self.terms, dns)
        if dns or not (phase.rolling or SMOKE_TEST in names or UNDO in names):
            with holding(make() for make in guards.values()):
                work.apply(None)
            return
        outer, around_test, around_change = ([guards[name] for name in part] for part in _nested(names))
        trial = self._new_trial(task, names, around_test, around_change)
        self._begin(task)
        outcome: Outcome | None = None
        try:
            with holding(make() for make in outer):
                if isinstance(outcome := run_trial(trial, work), Failed):
                    raise outcome.error  # each guard decides what becomes of the host
        except KbootstrapError as error:
            self._end(task, outcome if isinstance(outcome, Failed) else (LeftChanged if outcome else NotBegun)(error))
            if isinstance(outcome, LeftChanged) and error.code == UNIT_CRASHING:
                self._reopen(TaskId(task.phase, task.host), None, trial.units)
            raise
        self._end(task, outcome)

    def require_unharmed(self) -> None:
        """After the last task: raise unless the hosts that have passed are still healthy, and users' units stay up."""
        poll(lambda: not any(watch.units.are_young for watch in self.passed.values()), STAY_UP_SECONDS, PAUSE_SECONDS)
        self._look_back([*self.passed])
        raise_failures([*self.harmed.values()])
        own = (task for task in self.plan.tasks if self.plan.phase(task.phase).steps and started_units(task))
        untried = grouped((task for task in own if (task.phase, task.host) not in self.passed), attrgetter("host"))
        units = {
            name: RestartedUnits(self.terms.tester.connections[name], tuple(chain(*map(started_units, tasks))))
            for name, tasks in untried.items()
        }
        on_all(units, lambda _name, of_host: of_host.wait(STAY_UP_SECONDS))

    def _new_trial(
        self, task: Task, guards: Sequence[str], around_test: Sequence[Guard], around_change: Sequence[Guard]
    ) -> Trial:
        terms, phase, is_drained = self.terms, self.plan.phase(task.phase), DRAINED in guards
        cluster = terms.tester.cluster
        host, earlier = cluster.host(task.host), baselines.recall(terms.memory, baselines.key_of(task))
        units = tuple(dict.fromkeys((*started_units(task), *(earlier.units if earlier else ()))))
        with self._lock:
            number = 0 if task.on_trial else self._begun[self._kind(task)]
            self._begun[self._kind(task)] += 1
            has_passed_elsewhere = any(one.phase == task.phase for one in self.passed)
        subjects = all_subjects = Subject.NONE if terms.switches_ca else subjects_of(phase, task, host)
        is_repeated = number >= WITH_PODS and not is_drained
        if terms.moves_network or is_repeated:
            subjects &= ~Subject.NODE
        if terms.moves_network:
            subjects &= ~Subject.ADMISSION
        if has_passed_elsewhere and not task.on_trial:
            subjects &= ~Subject.CONTROLLERS
        changed = [unit for unit in CONTROLLERS if unit in units or task.on_trial] or CONTROLLERS
        changed = changed if Subject.CONTROLLERS in subjects else []  # `hosts_with` reads the whole plan
        # If no peer restarts, as in the repair of one host's drift, the leader has this configuration already.
        leaders = [unit for unit in changed if task.on_trial or {*self.plan.hosts_with(Restarts(unit))} - {task.host}]
        slack = DRAINED_SLACK if is_drained else 1
        return Trial(
            phase=phase,
            task=task,
            test=HostTest(
                terms,
                host,
                subjects,
                changed,
                leaders,
                changed_sysctls(task),
                changed_registries(task),
                self._busy,
                slack,
                is_proven=task.host in terms.proven_nodes and not is_drained,
            ),
            # While the pod CIDR changes, flanneld exits until its node has a subnet.
            units=() if cluster.settings.network.former_pods else units,
            has_smoke_test=SMOKE_TEST in guards,
            rolls_back=UNDO in guards,
            around_test=around_test,
            around_change=around_change,
            is_first=number == 0 and not terms.moves_network,  # watching would prolong the outage
            is_routine=is_repeated and host.is_only_worker and not phase.steps,
            is_drained=is_drained,
            watches_node=Subject.NODE in all_subjects,
        )

    def _kind(self, task: Task) -> Hashable:
        return task.phase, kind_of(self.terms.tester.cluster.host(task.host))

    def _begin(self, task: Task) -> None:
        """Look at the hosts that have passed, since harm can come late. Raises once too many hosts have failed."""
        with self._lock:
            recent = [*takewhile(lambda one: not self.passed[one].units.are_young, [*self.passed][self._looked_at :])]
            self._looked_at += len(recent)
            if recent:
                self._look_back([one for one in recent if one.phase == task.phase])
            failures = len(self.harmed) + sum(one.phase == task.phase for one in self.failed)
            if failures > self.plan.phase(task.phase).max_failures:
                raise_failures([*self.harmed.values()])
            self._busy.add(task.host)

    def _end(self, task: Task, outcome: Outcome) -> None:
        with self._lock:
            self._busy.discard(task.host)
            if isinstance(outcome, Passed):
                self.passed[TaskId(task.phase, task.host)] = outcome.watch
            else:
                self.failed[TaskId(task.phase, task.host)] = outcome
                self._begun.pop(self._kind(task), None)  # `max_failures` may let the next host try

    def _reopen(self, task: TaskId, baseline: SmokeBaseline | None, units: tuple[str, ...]) -> None:
        """Let the next run test a host first, and watch these units, even if nothing is left to change there."""
        key = baselines.key_of(task)
        baseline = baseline or baselines.recall(self.terms.memory, key) or SmokeBaseline()
        baselines.remember(self.terms.memory, key, baseline.model_copy(update={"units": units}))

    def _look_back(self, recent: Sequence[TaskId]) -> None:
        """Add to `harmed`, without waiting for healthy hosts: any node, and the units of the `recent` trials."""
        skipped = {*self._busy, *self.harmed, *(task.host for task in self.failed)}
        watched = {task.host: (task, watch.node) for task, watch in self.passed.items() if watch.node}

        def is_healthy(task: TaskId, look: Callable[[], bool]) -> bool:
            try:
                return task.host in skipped or task.host in self.harmed or look()
            except KbootstrapError as error:
                self.harmed[task.host] = error
                if error.code in (NodeHarmed.code, UNIT_CRASHING):
                    self._reopen(task, self.passed[task].baseline, self.passed[task].units.names)
                return True

        def are_healthy() -> bool:
            tasks = {baselines.key_of(task): task for task in recent}
            verdicts = [*on_all(tasks, lambda _key, task: is_healthy(task, self.passed[task].units.look)).values()]
            if (
                watched
                and not self.terms.only_warns
                and (reports := self.terms.tester.read(NodeReports(with_failed=True)))
            ):
                for task, node in watched.values():
                    verdicts.append(is_healthy(task, partial(node.is_unharmed, reports, has_all_pods=False)))
            return all(verdicts)

        poll(are_healthy, (DRAINED_SLACK + 1) * SETTLE_SECONDS * self.terms.scale, PAUSE_SECONDS)


def _nested(guards: Sequence[str]) -> tuple[Sequence[str], Sequence[str], Sequence[str]]:
    """Split a phase's guards into those around the trial, those around its smoke test, and those around the change.

    The smoke test always runs inside `undo`.
    """
    first = next((guards.index(name) for name in (UNDO, SMOKE_TEST) if name in guards), len(guards))
    last = max(first, guards.index(SMOKE_TEST)) if SMOKE_TEST in guards else first
    return [name for name in guards[:first] if name != SMOKE_TEST], guards[first + 1 : last], guards[last + 1 :]
