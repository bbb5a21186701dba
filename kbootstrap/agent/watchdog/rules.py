"""Pure decisions: when a daemon hangs, and whether it may be killed.

Durations are counted in rounds, so the time in which the host does not run the watchdog does not count.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kbootstrap.agent.results import CheckOutcome

FROZEN = 3
"""Short enough for a kubelet or its proxy to be back within the node's grace period."""
UNRESPONSIVE = 30
WITHOUT_QUORUM = 60
"""The additional wait of an etcd member if no other one is healthy: a common cause may pass by itself."""
TIMEOUT = 5
PROBE_INTERVAL = 15
LOOKUP_INTERVAL = 4


class Process(NamedTuple):
    """A sample of a process, with its state as in /proc. Two samples are equal if it has not run between them."""

    pid: int
    state: str
    switches: int


class Sample(NamedTuple):
    """The observations of a daemon in one round."""

    processes: Sequence[Process]
    """The main process, then its workers."""
    times_out: bool = False
    """Whether its endpoint accepts connections but does not respond. An error is a response; a firewall is no hang."""
    is_busy: bool = False
    is_on_timer: bool = False


class Suspicion(NamedTuple):
    """The evidence that a daemon hangs."""

    unchanged: Mapping[Process, int] = {}
    """The rounds for which each process has not run."""
    frozen: int = 0
    score: int = 0
    """Rises while the daemon neither responds nor works."""
    overdue: int = 0
    """The rounds for which there has been a `reason`."""

    @property
    def reason(self) -> str:
        """Why the daemon should be restarted; empty if it should not."""
        if self.frozen >= FROZEN:
            return "it was frozen"
        return "it did not respond" if self.score >= UNRESPONSIVE else ""

    @property
    def is_reported(self) -> bool:
        """Whether `status` should call the daemon unresponsive."""
        return 2 * self.score >= UNRESPONSIVE


def assess(before: Suspicion, sample: Sample) -> Suspicion:
    """Add a round's sample to the evidence."""
    unchanged = {process: before.unchanged.get(process, -1) + 1 for process in sample.processes}
    frozen = max((rounds for process, rounds in unchanged.items() if process.state == "T"), default=0)
    if sample.is_on_timer:
        score = max((unchanged[worker] for worker in sample.processes[1:] if worker.state == "S"), default=0)
    elif sample.times_out:
        score = max(0, before.score - 2) if sample.is_busy else min(before.score + 1, 2 * UNRESPONSIVE)
    else:
        score = 0
    after = Suspicion(unchanged, frozen, score)
    return after._replace(overdue=before.overdue + 1) if after.reason else after


def may_kill_etcd(suspicion: Suspicion, own: CheckOutcome | None, peers: Sequence[CheckOutcome | None]) -> bool:
    """Whether the other members are a healthy quorum, or none is healthy and this one has hung for long.

    None is a pending check. A frozen member does not vote, so one healthy peer proves a quorum. An unresponsive one may
    vote, or have just recovered.
    """
    if healthy := peers.count(CheckOutcome.OK):
        return suspicion.frozen > 0 or (2 * healthy > len(peers) + 1 and own is CheckOutcome.SLOW)
    return suspicion.overdue > WITHOUT_QUORUM and _are_known(peers)


def may_kill_apiserver(suspicion: Suspicion, own: CheckOutcome | None, peers: Sequence[CheckOutcome | None]) -> bool:
    """Whether an apiserver's hang is its own. If all that run hang, as behind a hung authorizer, no restart helps."""
    if suspicion.frozen:
        return True
    return own is CheckOutcome.SLOW and (
        CheckOutcome.OK in peers or (CheckOutcome.SLOW not in peers and _are_known(peers))
    )


def _are_known(outcomes: Sequence[CheckOutcome | None]) -> bool:
    return {None, CheckOutcome.LATE, CheckOutcome.UNKNOWN}.isdisjoint(outcomes)
