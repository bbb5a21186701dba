"""The prober's rate limit: set by the caller, and lowered while the cluster responds slowly. Pure."""

import math
from dataclasses import dataclass

MIN_RATE = 5.0
"""Requests per second of each probe at the start and during a backoff: fewer cannot resolve half a second."""

IDLE_RATE = 1.0
"""Requests per second of each probe on hosts that are too busy to be measured."""

BUSY_SECONDS = 0.25
"""A response that takes longer is slow: half of the shortest outage that a budget allows."""

OVERDUE_SECONDS = 2 * BUSY_SECONDS
"""A pending request starts a backoff only after this time, so that short outages keep the full resolution."""

SATURATED_SECONDS = 1.0
"""A request that succeeds only after this time has queued on saturated hosts. Even MIN_RATE then lengthens the queue,
until requests and the proxies' health checks time out."""

BACKOFF_SECONDS = 5.0
"""How long the rate stays low after the last slow response."""

SCATTER = 0.25
"""Share of an interval by which a request on a new connection is delayed at random. In a fixed order, three such probes
behind a round-robin proxy would each always reach the same one of three apiservers."""


@dataclass(slots=True)
class Throttle:
    """A limit of `limit` requests per second for each probe, lowered temporarily after a slow response."""

    limit: float
    _low_until: float = -math.inf
    _idle_until: float = -math.inf

    def back_off(self, now: float) -> None:
        """Lower the probe rate for a while, so that requests queued in an outage do not hit a recovering cluster."""
        self._low_until = now + BACKOFF_SECONDS

    def relieve(self, now: float) -> None:
        """Lower the rate of expensive requests to IDLE_RATE for a while, so that saturated hosts can catch up."""
        self._idle_until = now + BACKOFF_SECONDS

    def rate(self, now: float, *, expensive: bool = True) -> float:
        """Return the requests per second that a probe may send at the time `now`."""
        if expensive and now < self._idle_until:
            return min(self.limit, IDLE_RATE)
        return min(self.limit, MIN_RATE) if now < self._low_until else self.limit


def pod_limit(limit: float) -> float:
    """Return the rate of the probes from a pod while the others have `limit`. Their budgets are longer."""
    return max(IDLE_RATE, 0.4 * limit)


def longest_gap(usual: float, limit: float) -> float:
    """Return the maximum seconds between two requests of a probe, given its `usual` interval and the rate `limit`.

    `limit` is infinite for samples recorded by older kbootstrap releases, whose probes sent at fixed intervals.
    """
    return usual if math.isinf(limit) else (1 + SCATTER) * max(usual, 1 / limit)


def next_slot(after: float, interval: float, phase: float) -> float:
    """Return the first time after `after` on a grid of `interval` seconds that is shifted by `phase` intervals.

    Probes with different phases stay spread out when the interval changes.
    """
    rounding = 1e-6
    return (math.floor(after / interval - phase + rounding) + 1 + phase) * interval
