"""The trial of one task on a serving host: the guards that test its change, and put the host back if it fails."""

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from kbootstrap.components.etcd.alarms import DISARM
from kbootstrap.engine.plan import Task
from kbootstrap.engine.playbook import Phase
from kbootstrap.errors import CheckFailed, CommandFailed, KbootstrapError
from kbootstrap.events import Note
from kbootstrap.facts.kubernetes.node_reports import NodeReport, NodeReports, Reports
from kbootstrap.grouping import named
from kbootstrap.rollouts import baselines, undo
from kbootstrap.rollouts.baselines import SmokeBaseline
from kbootstrap.rollouts.harm import NodeHarmed, NodeWatch
from kbootstrap.rollouts.host_test import HostTest
from kbootstrap.rollouts.restarts import SETTLE_SECONDS, RestartedUnits
from kbootstrap.rollouts.subjects import Subject
from kbootstrap.rollouts.terms import SmokeTestFailed, Terms
from kbootstrap.smoke.nodes import NETWORK_ITEMS
from kbootstrap.smoke.results import Item
from kbootstrap.waiting import poll

STAY_UP_SECONDS = 3
"""How long the restarted units of a watched host must stay up, before any other test."""
WATCH_SECONDS = 15
"""How long a watched host is compared with its baseline. The kubelet evicts, and posts its status, every 10 s."""
PAUSE_SECONDS = 1


@dataclass(slots=True)
class Trial:
    """A task's guards. Those that `Rollout` makes of a phase's names are entered in their order, and `gates` last."""

    terms: Terms
    phase: Phase
    task: Task
    test: HostTest
    units: RestartedUnits
    wait_for_checks: Callable[[], None]
    is_watched: bool
    is_drained: bool
    watches_node: bool
    node: NodeWatch | None = None
    has_change: bool = False
    """Whether the host may have a part of the change."""
    is_put_back: bool = False
    still_fails: bool = False
    """Whether the failure has survived the undo."""
    outcome: list[str] = field(default_factory=list)
    """After a failure: what has become of the host, in sentences."""
    stale_pods: Sequence[str] = ()
    """After a failure: the pods that have started with the change, and may keep its effect."""
    _baseline: SmokeBaseline | None = None
    _steady_nodes: Collection[str] = ()
    _changed_at: float = 0

    def look_early(self) -> None:
        """Raise CheckFailed if it is certain that the phase's checks will not pass."""
        self.units.look()
        if self.node and not self.is_drained and (reports := self._read_node()):
            self.node.is_ready(reports)

    def look(self) -> bool:
        """Return whether the host is as healthy as before. Raises CheckFailed once it is certain that it is not."""
        is_healthy = self.units.look()
        try:
            if self.node and (reports := self._read_node()):
                is_healthy &= self.node.is_unharmed(reports, has_all_pods=not self.is_drained)
            if lost := self._steady_nodes and self._lost_nodes():
                message = f"after the change, its controllers take {named(lost)} for NotReady"
                raise NodeHarmed(message, host=self.task.host)
        except CheckFailed as error:
            if not self.terms.only_warns:
                raise
            self.terms.warn((error.code, self.task.host), error.message, self.task.host)
            self.node, self._steady_nodes = None, ()
        return is_healthy

    def is_unharmed(self, reports: Reports) -> bool:
        """Like `look` for the node alone, from a list of all nodes and their failed pods."""
        return self.node is None or self.node.is_unharmed(reports, has_all_pods=False)

    @contextmanager
    def gates(self) -> Iterator[None]:
        """After the block, wait for fresh evidence that the restarted units are up, and the node is Ready."""
        self.has_change = True
        yield
        self._pass_gates(STAY_UP_SECONDS if self.is_watched or self.is_drained else 0)

    def _pass_gates(self, seconds: float) -> None:
        self._changed_at = time.monotonic()
        self.units.wait(seconds)
        if "node-ready" in self.phase.gates:
            self.units.wait_for_node_status(self.test.tester)

    @contextmanager
    def smoke_test(self) -> Iterator[None]:
        """After the block, raise CheckFailed unless all works that did before it, or before an earlier attempt."""
        memory, key = self.terms.memory, baselines.key_of(self.task)
        with ExitStack() as old_pods:
            earlier = baselines.recall(memory, key)
            self._baseline = baseline = self._watch_node(earlier or old_pods.enter_context(self.test.before()), earlier)
            if Subject.CONTROLLERS in self.test.subjects:
                self._steady_nodes = [node.name for node in self._read_nodes() if node.is_steady]
            if not earlier:
                baselines.remember(memory, key, baseline)
            yield
            try:
                self._compare(baseline, hand_over=not self.terms.only_warns)
                self._watch()
            except CheckFailed as error:
                self._contain(error)
                raise
        baselines.forget(memory, key)

    def reopen(self) -> None:
        """Let the next run test the host again, which has shown harm after it passed."""
        if self._baseline:
            baselines.remember(self.terms.memory, baselines.key_of(self.task), self._baseline)

    def _watch_node(self, baseline: SmokeBaseline, earlier: SmokeBaseline | None) -> SmokeBaseline:
        """Begin to watch the node, and return the baseline with its state."""
        reports = self._read_node() if self.watches_node else None
        if not (reports and (node := reports.nodes.get(self.task.host))):
            return baseline
        self.node = NodeWatch.of(node, reports, self.terms.scale * self.test.slack)
        if earlier and earlier.allocatable:
            self.node.pressures, self.node.allocatable = earlier.pressures, earlier.allocatable
        return baseline.model_copy(update={"pressures": self.node.pressures, "allocatable": self.node.allocatable})

    def _compare(self, baseline: SmokeBaseline, *, hand_over: bool) -> None:
        self.look()
        self.test.after(baseline, self.look, is_resized=bool(self.node and self.node.is_resized), hand_over=hand_over)

    def _watch(self) -> None:
        is_watched = self.is_watched and (self.node or self._steady_nodes) and self.test.subjects
        seconds = WATCH_SECONDS if is_watched and not self.terms.only_warns else 0
        deadline = seconds + SETTLE_SECONDS * self.terms.scale * self.test.slack
        poll(lambda: self.look() and time.monotonic() >= self._changed_at + seconds, deadline, PAUSE_SECONDS)

    def _contain(self, error: CheckFailed) -> None:
        """Keep a failed host from harming the others, and find what it has harmed for good."""
        items = error.items if isinstance(error, SmokeTestFailed) else ()
        if stopped := self.test.stop_failed(items):
            self.outcome = [f"stopped {' and '.join(stopped)}, so that the other hosts do the work"]
        if self.node and {*items} & {*NETWORK_ITEMS} and (reports := self._read_node()):
            new = (pod for pod in reports.pods if pod.is_running and pod.uid not in self.node.running)
            self.stale_pods = [pod.name for pod in new if pod.has_own_network]

    @contextmanager
    def undo(self) -> Iterator[None]:
        """If the block fails after the change has begun, put the host back, test it again, and raise that failure."""
        host, obstacle = self.test.connection, self._obstacle_to_undo()
        try:
            if not obstacle:
                undo.save(host, self.task)
        except CommandFailed as error:  # a full /run must not block a repair
            obstacle = f"its files could not be copied: {error.last_line}"
        try:
            yield
        except (CheckFailed, CommandFailed) as error:
            if self.has_change and obstacle:
                self.outcome.insert(0, f"not put back: {obstacle}")
            elif self.has_change:
                self.terms.emit(Note(f"{error.message}: putting the host back", host.name, "warning"))
                self._put_back(error)
            raise
        finally:
            undo.discard(host)

    def _obstacle_to_undo(self) -> str:
        if baselines.recall(self.terms.memory, baselines.key_of(self.task)):
            return "it had a change from an earlier run already"
        title = undo.irreversible_change(self.task)
        return self.terms.obstacle_to_undo or (title and f"`{title}` cannot be undone")

    def _put_back(self, failure: KbootstrapError) -> None:
        host = self.test.connection
        try:
            undo.restore(host, self.task)
        except KbootstrapError as error:
            self.outcome = [f"{error.message}: {error.last_line}"]
            return
        self.has_change, self.is_put_back = False, True
        baselines.forget(self.terms.memory, baselines.key_of(self.task))
        self.units, self.node, self._steady_nodes = RestartedUnits(host, self.units.names), None, ()
        try:
            self.wait_for_checks()
            if isinstance(failure, SmokeTestFailed) and Item.ALARMS in failure.items:
                host.run(DISARM).require("could not disarm the alarm that the change has raised")
            self._pass_gates(0)
            if self._baseline:
                self._compare(self._watch_node(self._baseline, self._baseline), hand_over=False)
        except KbootstrapError as error:
            self.still_fails = True
            self.outcome = [f"put back, but still fails, so the cause may be another: {error.message}"]
        else:
            self.outcome = ["put back, and passes its checks again"]

    def _read_node(self) -> Reports | None:
        return self.test.tester.read(NodeReports(self.task.host))

    def _read_nodes(self) -> Collection[NodeReport]:
        reports = self.test.tester.read(NodeReports())
        return reports.nodes.values() if reports else ()

    def _lost_nodes(self) -> list[str]:
        return [node.name for node in self._read_nodes() if node.name in self._steady_nodes and not node.is_ready]
