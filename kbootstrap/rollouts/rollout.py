"""A run's trials: which hosts get which test, and whether the hosts that have passed stay healthy."""

import threading
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

from kbootstrap.checks.check import Check
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import CheckFailed, KbootstrapError
from kbootstrap.events import reported_phase
from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.guards.catalogue import SMOKE_TEST, UNDO
from kbootstrap.guards.drain_checks import DRAINED
from kbootstrap.rollouts import baselines
from kbootstrap.rollouts.baselines import OF_CLUSTER
from kbootstrap.rollouts.cluster_test import baseline_of_cluster, require_cluster_works
from kbootstrap.rollouts.harm import NodeHarmed
from kbootstrap.rollouts.host_test import HostTest
from kbootstrap.rollouts.restarts import SETTLE_SECONDS, RestartedUnits, started_units
from kbootstrap.rollouts.subjects import CONTROLLERS, Subject, changed_sysctls, dns_change, subjects_of
from kbootstrap.rollouts.terms import Terms
from kbootstrap.rollouts.trial import PAUSE_SECONDS, Trial
from kbootstrap.smoke.coredns import check_coredns
from kbootstrap.smoke.results import Patience, working_items
from kbootstrap.steps.effects import ReconfiguresDns, Restarts
from kbootstrap.transport.parallel import on_all, raise_failures
from kbootstrap.waiting import poll

PHASE = "smoke-test"
WITH_PODS = 3
"""The number of nodes of each role and set of settings that get a pod in each phase. The first is also watched."""
DRAINED_SLACK = 3
"""A factor for the time that items may fail on a drained node, which harms nobody and may have just booted."""


@dataclass(slots=True)
class Rollout:
    """The trials of one plan. `skipped` has the guards that are turned off."""

    terms: Terms
    plan: Plan
    skipped: frozenset[str]
    passed: list[Trial] = field(default_factory=list)
    failed: list[Trial] = field(default_factory=list)
    is_rejected: bool = False
    """Whether a test of something else than a host has failed: of CoreDNS, or at the end of the run."""
    harmed: dict[str, KbootstrapError] = field(default_factory=dict)
    """The hosts that have passed, and shown harm later."""
    _running: dict[tuple[str, str], Trial] = field(default_factory=dict)
    _busy: set[str] = field(default_factory=set)
    _begun: Counter[Hashable] = field(default_factory=Counter)
    _looked_at: int = 0
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def guards(
        self,
        task: Task,
        others: Mapping[str, Callable[[], AbstractContextManager[None]]],
        wait_for_checks: Callable[[], None],
    ) -> Sequence[AbstractContextManager[None]]:
        """Return a task's guards in their order: those of its trial, and those that `others` makes, by name."""
        phase = self.plan.phase(task.phase)
        names = [name for name in phase.guards if name not in self.skipped]
        if change := dns_change(task):
            return [*([self._dns_trial(change)] if SMOKE_TEST in names else ()), *(made() for made in others.values())]
        if not phase.rolling and {SMOKE_TEST, UNDO}.isdisjoint(names):
            return [made() for made in others.values()]
        trial = self._new_trial(task, wait_for_checks, is_drained=DRAINED in others)
        makers = {**others, SMOKE_TEST: trial.smoke_test, UNDO: trial.undo}
        return [self._recording(trial), *(makers[name]() for name in names if name in makers), trial.gates()]

    def watched(self, task: Task, checks: Sequence[Check]) -> Sequence[Check]:
        """Return a task's checks, which give up as soon as its trial has failed."""
        trial = self._running.get((task.phase, task.host))
        return [replace(check, look=trial.look_early) for check in checks] if trial and trial.units.names else checks

    @contextmanager
    def testing(self, *, is_new: bool, has_api: bool) -> Iterator[None]:
        """Test the cluster before and after the block, if the plan changes something. Raises CheckFailed."""
        terms, phases = self.terms, self.plan.playbook.phases
        is_tested = (
            self.plan.changes and SMOKE_TEST not in self.skipped and any(SMOKE_TEST in one.guards for one in phases)
        )
        baseline = baselines.recall(terms.memory, OF_CLUSTER) if is_tested else None
        if is_tested and has_api:
            terms.tester.delete_leftovers()
        if is_tested and baseline is None:
            baseline = baseline_of_cluster(terms, self.plan, is_new=is_new, has_api=has_api)
            baselines.remember(terms.memory, OF_CLUSTER, baseline)
        yield
        self._look_back(self.passed)
        raise_failures([*self.harmed.values()])
        if baseline is not None:
            self.is_rejected = True
            with reported_phase(terms.emit, PHASE):
                try:
                    require_cluster_works(terms, baseline)
                finally:
                    if not terms.tester.delete_leftovers():
                        terms.warn(PHASE, "some of its objects may remain in kube-system; the next run deletes them")
            self.is_rejected = False
            baselines.forget(terms.memory, OF_CLUSTER)

    def _new_trial(self, task: Task, wait_for_checks: Callable[[], None], *, is_drained: bool) -> Trial:
        terms, phase = self.terms, self.plan.phase(task.phase)
        cluster = terms.tester.cluster
        host, units = cluster.host(task.host), started_units(task)
        with self._lock:
            number = self._begun[self._kind(task)]
            self._begun[self._kind(task)] += 1
        number = 0 if task.on_trial else number
        subjects = all_subjects = Subject.NONE if terms.switches_ca else subjects_of(phase, task, host)
        if terms.moves_network or (number >= WITH_PODS and not is_drained):
            subjects &= ~Subject.NODE
        if not task.on_trial and any(one.phase == phase for one in self.passed):
            subjects &= ~Subject.CONTROLLERS
        changed = [unit for unit in CONTROLLERS if unit in units or task.on_trial] or CONTROLLERS
        changed = changed if Subject.CONTROLLERS in subjects else []  # `hosts_with` reads the whole plan
        # If no peer restarts, as in the repair of one host's drift, the leader has this configuration already.
        leaders = [unit for unit in changed if task.on_trial or {*self.plan.hosts_with(Restarts(unit))} - {task.host}]
        slack = DRAINED_SLACK if is_drained else 1
        test = HostTest(terms, host, subjects, changed, leaders, changed_sysctls(task), self._busy, slack)
        # While the pod CIDR changes, flanneld exits until its node has a subnet.
        restarted = RestartedUnits(test.connection, () if cluster.settings.network.former_pods else units)
        watches_node = Subject.NODE in all_subjects
        is_watched = number == 0 and not terms.moves_network  # that would prolong the outage
        return Trial(terms, phase, task, test, restarted, wait_for_checks, is_watched, is_drained, watches_node)

    def _kind(self, task: Task) -> Hashable:
        host = self.terms.tester.cluster.host(task.host)
        return task.phase, frozenset(host.roles), host.origins

    @contextmanager
    def _recording(self, trial: Trial) -> Iterator[None]:
        """Look at the hosts that have passed, since harm can come late. Then keep the trial's outcome."""
        task = trial.task
        with self._lock:
            recent, self._looked_at = self.passed[self._looked_at :], len(self.passed)
            if recent:
                self._look_back([one for one in recent if one.phase == trial.phase])
            if len(self.harmed) + sum(one.phase == trial.phase for one in self.failed) > trial.phase.max_failures:
                raise_failures([*self.harmed.values()])
            self._running[task.phase, task.host] = trial
            self._busy.add(task.host)
        try:
            yield
        except KbootstrapError:
            self.failed.append(trial)
            self._begun.pop(self._kind(task), None)  # `max_failures` may let the next host try
            raise
        else:
            self.passed.append(trial)
        finally:
            self._busy.discard(task.host)

    def _look_back(self, recent: Sequence[Trial]) -> None:
        """Add to `harmed`, without waiting for healthy hosts: any node, and the units of the `recent` trials."""
        skipped = {*self._busy, *self.harmed, *(trial.task.host for trial in self.failed)}
        watched = {trial.task.host: trial for trial in self.passed if trial.node and not self.terms.only_warns}

        def is_healthy(trial: Trial, look: Callable[[], bool]) -> bool:
            try:
                return trial.task.host in skipped or trial.task.host in self.harmed or look()
            except KbootstrapError as error:
                self.harmed[trial.task.host] = error
                if isinstance(error, NodeHarmed):
                    trial.reopen()
                return True

        def are_healthy() -> bool:
            trials = {baselines.key_of(trial.task): trial for trial in recent}
            verdicts = [*on_all(trials, lambda _key, trial: is_healthy(trial, trial.units.look)).values()]
            if watched and (reports := self.terms.tester.read(NodeReports(with_failed=True))):
                for trial in watched.values():
                    verdicts.append(is_healthy(trial, partial(trial.is_unharmed, reports)))
            return all(verdicts)

        poll(are_healthy, (DRAINED_SLACK + 1) * SETTLE_SECONDS * self.terms.scale, PAUSE_SECONDS)

    @contextmanager
    def _dns_trial(self, change: ReconfiguresDns) -> Iterator[None]:
        """Before the block, compare a pod with CoreDNS's new configuration with one that has the present one."""
        terms = self.terms
        expected = working_items(check_coredns(terms.tester, change.old, Patience(terms.scale)))
        results = check_coredns(terms.tester, change.new, Patience(terms.scale, expected))
        try:
            compared = [result for result in results if result.item in expected or result is results[0]]
            terms.judge(compared, expected, None, "in a trial pod with its new configuration, ")
        except CheckFailed as error:
            self.is_rejected, error.details = True, {"outcome": ("no serving DNS pod has loaded it",)}
            raise
        yield
