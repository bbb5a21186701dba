"""The probe rate that a cluster sustains, found from its response times before anything is done to it."""

import math
import os
import time
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

from kbootstrap.probes.recording import Observation, Recording
from kbootstrap.probes.samples import Samples, Track
from kbootstrap.probes.summary import percentile
from kbootstrap.probes.throttle import BUSY_SECONDS

BASELINE_SECONDS = 4.0
"""Without a failed or slow request before anything is done. Shorter than a backoff, so that hosts count as too busy
only if they are slow at the lowest rate."""

BASELINE_PATIENCE = 30.0
"""For requests that do not fail, then for quick ones: what brings the probes' application is work for the cluster."""

STEP_SECONDS = 2.0
"""How long each rate is tried."""

IDLE_RATE = 1.0
"""Requests a second of each probe on hosts that are too busy to be measured."""

QUEUEING_FACTOR = 2.0
QUEUEING_SECONDS = 0.01
"""A typical response that is slower than at a lower rate by both means that requests wait for a CPU or a disk."""

HEADROOM = 2.0
"""Probes keep to this fraction of what was sustained: a fault takes capacity away, and recovery needs some."""

OVERLOADED = 4
"""Load average per CPU from which this machine is named as a possible cause."""

UNSENT_SHARE = 0.01
"""Of a probe's requests: more that were never sent hide how long an outage was."""

PAUSE = 0.5

HELD_UP = "this machine was too busy to send its requests; another one measures better"


@dataclass(frozen=True, slots=True)
class Jitter:
    """A probe in the steady state before the fault: seconds. It is shown, and subtracted from nothing."""

    probe: str
    median: float
    p99: float
    longest: float


def jitter(tracks: Sequence[Track], since: float, until: float) -> tuple[Jitter, ...]:
    """How the probes' answers came in a time when nothing was done to the cluster."""
    found = []
    for track in tracks:
        latencies = sorted(
            seconds
            for began, seconds in zip(track.began, track.seconds, strict=True)
            if since <= began + seconds <= until
        )
        median, p99 = percentile(latencies, 0.5), percentile(latencies, 0.99)
        if median is not None and p99 is not None:
            found.append(Jitter(track.name, median, p99, latencies[-1]))
    return tuple(found)


def slow(found: Sequence[Jitter]) -> Jitter | None:
    """The slowest probe, where what it measures would say more about how busy the hosts are than about a fault."""
    slowest = max(found, key=lambda one: one.p99, default=None)
    return slowest if slowest is not None and slowest.p99 > BUSY_SECONDS else None


def wait_until_quick(recording: Recording, seconds: float, deadline: float) -> Jitter | None:
    """Until the answers of so many seconds came as quickly as budgets need it; the slowest probe if they never do."""
    while True:
        now = time.monotonic()
        slowest = slow(jitter(recording.samples().tracks, now - seconds, now))
        if slowest is None or now >= deadline:
            return slowest
        time.sleep(PAUSE)


def ramp_up(recording: Recording, ceiling: float, needed: float = 0.0) -> None:
    """Double the recording's rate limit step by step up to `ceiling`, as long as requests do not queue.

    Then settle below the last rate that was sustained. Headroom is given up only to reach `needed`. Hosts that are slow
    even at the starting rate are given up on (see `give_up`).
    """
    start = recording.limit
    if start >= ceiling or (best := _first_step(recording)) == math.inf:
        return
    while (sustained := recording.limit) < ceiling:
        latency = _try_rate(recording, min(2 * sustained, ceiling))
        if latency > max(best * QUEUEING_FACTOR, best + QUEUEING_SECONDS):
            recording.set_limit(max(start, sustained / HEADROOM, min(sustained, needed)))
            return
        best = min(best, latency)


def _first_step(recording: Recording) -> float:
    """The typical latency at the starting rate; infinite if it is never sustained. Slow hosts rest between tries."""
    start, deadline = recording.limit, time.monotonic() + BASELINE_PATIENCE
    time.sleep(STEP_SECONDS)  # the first requests also open the connections that are kept
    while True:
        since = time.monotonic()
        if (latency := _try_rate(recording, start)) < math.inf:
            return latency
        slowest = slow(jitter(recording.samples().tracks, since, math.inf))
        if time.monotonic() > deadline:
            if slowest:
                give_up(recording, slowest)
            return math.inf
        if slowest:
            recording.set_limit(IDLE_RATE)
            time.sleep(STEP_SECONDS)


def give_up(recording: Recording, slowest: Jitter) -> None:
    """Take the probes' load off hosts that are too busy, and record why nothing can be measured."""
    recording.set_limit(IDLE_RATE)
    recording.unclear = too_busy(slowest)


def _try_rate(recording: Recording, rate: float) -> float:
    since = time.monotonic()
    recording.set_limit(rate)
    time.sleep(STEP_SECONDS)
    return typical_latency(recording.samples(), since, rate)


def typical_latency(samples: Samples, since: float, rate: float) -> float:
    """The mean of the probes' median response times after a moment.

    Infinite if `rate` was not sustained: a request failed or was slow, or the prober is backing off.
    """
    found = jitter(samples.tracks, since, math.inf)
    failed = any(failure.began >= since for track in samples.tracks for failure in track.failures)
    if not found or failed or slow(found) or samples.lowest_limit(math.inf) < rate:
        return math.inf
    return fmean(one.median for one in found)


def too_busy(slowest: Jitter) -> str:
    """Why an outage cannot be measured: it would contain how slow the hosts are by themselves."""
    return (
        f"the hosts are too busy to measure an outage: at the lowest probe rate and before anything was done,"
        f" {slowest.probe} took {slowest.p99:.2f} s ({BUSY_SECONDS:g} s is the limit){local_load()};"
        " stop other work on the hosts and on this machine, or run from a machine closer to them"
    )


def local_load() -> str:
    """A clause about this machine if it is overloaded, which slows the probes and the hosts of a lab; else empty."""
    load, cpus = os.getloadavg()[0], os.cpu_count() or 1
    return f"; this machine has a load average of {load:.1f} on {cpus} CPUs" if load > OVERLOADED * cpus else ""


def held_up(seen: Observation) -> bool:
    """Whether this machine was too busy to send the requests."""
    sent_at_all = sum(len(track.began) + len(track.failures) for track in seen.samples.tracks)
    return seen.account.unsent > UNSENT_SHARE * sent_at_all
