"""Whether a change has harmed a node: it has a new pressure, has lost a pod that ran, or is no longer Ready."""

import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import Self

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.kubernetes.node_reports import STEADY_SECONDS, NodeReport, PodReport, Reports
from kbootstrap.grouping import NAMED

UNREADY_SECONDS = 30
"""How long a node may be unready, before scaling. A kubelet or a pod network reports that for a moment at its start."""
CALM_SECONDS = 15
"""How long a node must stay Ready after it was not. If it turns NotReady again, it is flapping."""

_NETWORK = "NetworkUnavailable"


class NodeHarmed(CheckFailed):
    """A node is worse off after a change, although its daemons run."""

    code = "node-harmed"


@dataclass(slots=True)
class NodeWatch:
    """A node before its change, to compare later reports with."""

    name: str
    was_ready: bool
    was_steady: bool
    pressures: Collection[str]
    allocatable: Mapping[str, str]
    running: Mapping[str, PodReport]
    """Its running pods, by UID."""
    scale: float
    is_resized: bool = False
    """Whether the last report had other allocatable resources."""
    _unready_since: float | None = field(default=None, init=False)
    _transitions: dict[str, float] = field(default_factory=dict, init=False)
    """The recent changes of its condition Ready, with the time at which each was first seen."""

    @classmethod
    def of(cls, node: NodeReport, reports: Reports, scale: float) -> Self:
        running = {pod.uid: pod for pod in reports.pods if pod.is_running}
        return cls(node.name, node.is_ready, node.is_steady, (*node.pressures,), node.allocatable, running, scale)

    def is_ready(self, reports: Reports) -> bool:
        """Whether the node is as ready as before. Raises CheckFailed once it has not been for too long."""
        node, now = reports.nodes.get(self.name), time.monotonic()
        if node is None or (
            (node.is_ready or not self.was_ready) and _NETWORK not in node.pressures.keys() - self.pressures
        ):
            self._unready_since = None
            return True
        self._unready_since = self._unready_since or now
        if now - self._unready_since >= UNREADY_SECONDS * self.scale:
            raise self._failure("the node is no longer Ready", [node.pressures.get(_NETWORK) or node.message])
        return False

    def is_unharmed(self, reports: Reports, *, has_all_pods: bool) -> bool:
        """Like `is_ready`, but raises at once for a new pressure or a lost pod.

        The reports have the node's failed pods, or with `has_all_pods` all of them.
        """
        if (node := reports.nodes.get(self.name)) is None:
            return True
        self.is_resized = node.allocatable != self.allocatable
        lost = [*self._lost_pods(reports, has_all_pods)][:NAMED]
        if new := {name: text for name, text in node.pressures.items() if name not in (*self.pressures, _NETWORK)}:
            raise self._failure(f"the node has {' and '.join(new)}", [*new.values(), *lost])
        if lost:
            raise self._failure("the kubelet has ended pods that were running", lost)
        is_calm = self._is_calm(node)
        return self.is_ready(reports) and is_calm

    def _is_calm(self, node: NodeReport) -> bool:
        """Whether its readiness has not just changed. Raises CheckFailed if that goes on."""
        now = time.monotonic()
        if not self.was_steady:
            return True
        self._transitions.setdefault(node.transition, now if self._transitions else -inf)
        recent = [seen for seen in self._transitions.values() if now - seen < STEADY_SECONDS * self.scale]
        if len(recent) > 2:
            raise self._failure("the node keeps turning NotReady", [node.message])
        return all(now - seen >= CALM_SECONDS * self.scale for seen in recent)

    def _lost_pods(self, reports: Reports, has_all_pods: bool) -> Iterator[str]:
        for pod in reports.pods:
            if pod.loss and pod.uid in self.running and not (self.pressures and pod.loss.startswith("Evicted")):
                yield f"{pod.name}: {pod.loss}"
        if has_all_pods and self.is_resized:  # a DaemonSet deletes its failed pod at once
            present = {"", *(pod.daemon_set for pod in reports.pods)}
            gone = (pod for pod in self.running.values() if pod.daemon_set not in present)
            yield from (f"{pod.name}: gone since the node's allocatable resources changed" for pod in gone)

    def _failure(self, what: str, evidence: Collection[str]) -> CheckFailed:
        return NodeHarmed(f"after the change, {what}", host=self.name, output="\n".join(evidence))
