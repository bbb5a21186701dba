"""The gates of a restart, which accept only evidence that is newer than it."""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.components.node.pods import KUBELET_UNIT
from kbootstrap.engine.plan import Task
from kbootstrap.errors import CheckFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.facts.system.restarts import RecentRestarts
from kbootstrap.facts.system.unit_runs import UnitRun, UnitRuns
from kbootstrap.shell import sh
from kbootstrap.smoke.api import Tester
from kbootstrap.steps.effects import Restarts, Starts
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll, poll_until_empty

UNIT_CRASHING = "unit-crashing"

LOOP_RESTARTS, LOOP_SECONDS = 3, 10
"""A unit is in a crash loop if it has exited this often, and still does this long after the first time. A daemon
may exit a few times because a peer is late."""
STAY_UP_SECONDS = 3
"""How long a restarted unit must stay up before its host has passed."""
STEADY_SECONDS = 15
"""How long a unit that has exited must run to count as up."""
START_SECONDS = 20
"""How long to wait for a unit that is still starting. That is no failure: flanneld waits for its node's subnet."""
SETTLE_SECONDS = 60
STATUS_SECONDS = 120
"""The timeout for a restarted kubelet to post its node's status, which it always does at its start."""
PAUSE_SECONDS = 0.5

_JOURNAL_LINES = 10


def started_units(task: Task) -> tuple[str, ...]:
    """Return the units that a task starts or restarts."""
    effects = (effect for change in task.changes for effect in change.effects)
    return tuple(dict.fromkeys(effect.unit for effect in effects if isinstance(effect, Starts | Restarts)))


@dataclass(slots=True)
class RestartedUnits:
    """The units that a task has restarted on a host."""

    host: Connection
    names: tuple[str, ...]
    _runs: Mapping[str, UnitRun] = field(default_factory=dict)
    _unsteady_since: dict[str, float] = field(default_factory=dict)
    _young_until: float = 0

    @property
    def are_young(self) -> bool:
        """Whether a unit, as last seen, has not yet had the time to stay up."""
        return time.monotonic() < self._young_until

    def look(self) -> bool:
        """Return whether all units are up. Raises CheckFailed once it is certain that one does not stay up."""
        if not self.names:
            return True
        fact, now, scale = UnitRuns(self.names), time.monotonic(), self.host.scale
        self._runs = {name: run for name, run in read_facts(self.host, (fact,))[fact].items() if run.must_run}
        ages = (run.age for run in self._runs.values() if run.started)
        self._young_until = now + STAY_UP_SECONDS - max(0, min(ages, default=STAY_UP_SECONDS))
        self._unsteady_since = {
            name: self._unsteady_since.get(name, now)
            for name, run in self._runs.items()
            if run.has_exited or run.is_queued or run.is_waiting or (run.restarts and run.age < STEADY_SECONDS)
        }
        for name, since in self._unsteady_since.items():
            run, seconds = self._runs[name], now - since
            last_exit = seconds if run.is_waiting else seconds - run.age
            if run.has_exited:
                raise self._failure(name, "has exited")
            if (
                run.restarts >= LOOP_RESTARTS and last_exit >= LOOP_SECONDS * scale
            ) or seconds >= SETTLE_SECONDS * scale:
                raise self._failure(name, "has not started" if run.is_queued else "keeps exiting")
        return not self._unsteady_since

    def wait(self, at_least: float = 0) -> None:
        """Wait until all units are up, and have run for `at_least` seconds. Raises CheckFailed."""
        began = time.monotonic()

        def are_up() -> bool:
            is_steady, waited = self.look(), time.monotonic() - began
            is_starting = any(run.active == "activating" for run in self._runs.values())
            # The time that was waited counts too, in case the host's clock has been set back.
            is_young = any(run.started and max(run.age, waited) < at_least for run in self._runs.values())
            return is_steady and not is_young and waited >= START_SECONDS * self.host.scale * is_starting

        poll(are_up, at_least + SETTLE_SECONDS * self.host.scale, PAUSE_SECONDS)

    def wait_for_node_status(self, tester: Tester) -> None:
        """After `wait`, if the kubelet has restarted: wait until it has reported its node Ready. Raises CheckFailed."""
        name, seconds = self.host.name, STATUS_SECONDS * self.host.scale
        if not ((kubelet := self._runs.get(KUBELET_UNIT)) and (started := kubelet.started)):
            return

        def problem() -> str:
            self.look()
            listed = tester.read(NodeReports(name))
            if (node := listed.nodes.get(name) if listed else None) is None:
                return "the API does not list the node"
            if node.heartbeat is None or node.heartbeat < started:
                return f"its last status is from {node.heartbeat}"
            return "" if node.is_ready else node.message or "it is not Ready"

        if reason := poll_until_empty(problem, seconds, PAUSE_SECONDS):
            raise CheckFailed(
                f"the restarted kubelet has not reported its node Ready within {seconds:.0f} s",
                host=name,
                output=reason,
                hint="on the host: journalctl -u kubelet",
            )

    def _failure(self, unit: str, what: str) -> CheckFailed:
        fact = RecentRestarts((unit,))
        restarts = read_facts(self.host, (fact,))[fact].get(unit)
        journal = sh(t"journalctl --quiet --no-pager --output=cat --lines={_JOURNAL_LINES} --unit={unit}")
        return CheckFailed(
            f"{unit} {what} after its restart",
            host=self.host.name,
            output=(restarts and restarts.error) or self.host.run(journal).text,
            hint=f"on the host: journalctl -u {unit}",
            code=UNIT_CRASHING,
        )
