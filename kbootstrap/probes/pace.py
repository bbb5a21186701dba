"""Find the probe rate that a cluster sustains, from its response times before a fault or operation begins."""

import math
import os
import time
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

from kbootstrap.probes.recording import Observation, Recording
from kbootstrap.probes.reports.summary import percentile
from kbootstrap.probes.samples import Samples, Track
from kbootstrap.probes.throttle import BUSY_SECONDS, IDLE_RATE

BASELINE_SECONDS = 4.0
"""The required time without a failed or slow request before any change. It is shorter than a backoff, so that hosts
count as too busy only if they are slow at the lowest rate."""

BASELINE_TIMEOUT = 30.0
"""Timeout for requests to succeed, and again for them to be fast: deploying the probe application loads the cluster."""

STEP_SECONDS = 2.0
"""How long each rate is tried."""

QUEUEING_FACTOR = 2.0
QUEUEING_SECONDS = 0.01
"""Latency that rises by both this factor and this time at a higher rate means that requests queue for a CPU or disk."""

HEADROOM = 2.0
"""The sustained rate is divided by this, because a fault reduces capacity and recovery needs some."""

OVERLOADED = 4
"""Load average per CPU above which this machine is reported as a possible cause."""

UNSENT_SHARE = 0.01
"""The share of unsent requests above which the length of an outage cannot be measured."""

PAUSE = 0.5

PROBER_DELAYED = "this machine was too busy to send its requests; measure from another machine"


@dataclass(frozen=True, slots=True)
class Jitter:
    """A probe's baseline latency in seconds, before a fault is injected. Reported, never subtracted from results."""

    probe: str
    median: float
    p99: float
    longest: float


def jitter(tracks: Sequence[Track], since: float, until: float) -> tuple[Jitter, ...]:
    """Return each probe's median, p99 and maximum latency for the responses between `since` and `until`."""
    jitters = []
    for track in tracks:
        latencies = sorted(
            seconds
            for began, seconds in zip(track.began, track.seconds, strict=True)
            if since <= began + seconds <= until
        )
        median, p99 = percentile(latencies, 0.5), percentile(latencies, 0.99)
        if median is not None and p99 is not None:
            jitters.append(Jitter(track.name, median, p99, latencies[-1]))
    return tuple(jitters)


def find_slow_probe(jitters: Sequence[Jitter]) -> Jitter | None:
    """Return the slowest probe if its p99 latency exceeds BUSY_SECONDS, which means that the hosts are too busy."""
    slowest = max(jitters, key=lambda probe: probe.p99, default=None)
    return slowest if slowest is not None and slowest.p99 > BUSY_SECONDS else None


def wait_until_fast(recording: Recording, seconds: float, deadline: float) -> Jitter | None:
    """Wait until every probe's p99 latency over `seconds` is within BUSY_SECONDS. At `deadline`, return the slowest."""
    while True:
        now = time.monotonic()
        slowest = find_slow_probe(jitter(recording.samples().tracks, now - seconds, now))
        if slowest is None or now >= deadline:
            return slowest
        time.sleep(PAUSE)


def ramp_up(recording: Recording, ceiling: float, needed: float = 0.0) -> None:
    """Double the probes' request rate step by step up to `ceiling`, as long as requests do not queue.

    If they queue, use the last sustained rate divided by HEADROOM, or more of that rate if `needed` is higher.
    Measurement is abandoned on hosts that are slow even at the starting rate (see `give_up`).
    """
    start = recording.limit
    if start >= ceiling or (best := _first_step(recording)) == math.inf:
        return
    while (sustained := recording.limit) < ceiling:
        tolerated = max(best * QUEUEING_FACTOR, best + QUEUEING_SECONDS)
        if (latency := _try_rate(recording, min(2 * sustained, ceiling), tolerated)) > tolerated:
            recording.set_limit(max(start, sustained / HEADROOM, min(sustained, needed)))
            return
        best = min(best, latency)


def _first_step(recording: Recording) -> float:
    """Return the typical latency at the starting probe rate, or infinity if the hosts never sustain that rate.

    While responses are slow, the rate is lowered to IDLE_RATE between attempts.
    """
    start, deadline = recording.limit, time.monotonic() + BASELINE_TIMEOUT
    time.sleep(STEP_SECONDS / 2)  # the first requests also open the keep-alive connections
    while True:
        since = time.monotonic()
        if (latency := _try_rate(recording, start)) < math.inf:
            return latency
        slowest = find_slow_probe(jitter(recording.samples().tracks, since, math.inf))
        if time.monotonic() > deadline:
            if slowest:
                give_up(recording, slowest)
            return math.inf
        if slowest:
            recording.set_limit(IDLE_RATE)
            time.sleep(STEP_SECONDS)


def give_up(recording: Recording, slowest: Jitter) -> None:
    """Abandon measuring on hosts that are too busy: lower the probe rate to IDLE_RATE, and record the reason."""
    recording.set_limit(IDLE_RATE)
    recording.unclear = describe_overload(slowest)


def _try_rate(recording: Recording, rate: float, tolerated: float = math.inf) -> float:
    """Return the typical latency at `rate`. The step ends halfway if that is already more than `tolerated`."""
    since = time.monotonic()
    recording.set_limit(rate)
    time.sleep(STEP_SECONDS / 2)
    if tolerated < math.inf and (latency := typical_latency(recording.samples(), since, rate)) > tolerated:
        return latency
    time.sleep(STEP_SECONDS / 2)
    return typical_latency(recording.samples(), since, rate)


def typical_latency(samples: Samples, since: float, rate: float) -> float:
    """Return the mean of the probes' median response times after `since`.

    Infinite if `rate` was not sustained: a request failed or was slow, or the prober is backing off.
    """
    jitters = jitter(samples.tracks, since, math.inf)
    failed = any(failure.began >= since for track in samples.tracks for failure in track.failures)
    if not jitters or failed or find_slow_probe(jitters) or samples.lowest_limit(math.inf) < rate:
        return math.inf
    return fmean(probe.median for probe in jitters)


def describe_overload(slowest: Jitter) -> str:
    """Return the message that the hosts are too busy for an outage to be told apart from their normal latency."""
    return (
        f"the hosts are too busy to measure an outage: at the lowest probe rate and before anything was done,"
        f" {slowest.probe} took {slowest.p99:.2f} s ({BUSY_SECONDS:g} s is the limit){local_load()};"
        " stop other work on the hosts and on this machine, or run from a machine closer to them"
    )


def local_load() -> str:
    """Return a message clause if this machine is overloaded, which slows probes and lab hosts; otherwise empty."""
    load, cpus = os.getloadavg()[0], os.cpu_count() or 1
    return f"; this machine has a load average of {load:.1f} on {cpus} CPUs" if load > OVERLOADED * cpus else ""


def was_delayed(observation: Observation) -> bool:
    """Whether this machine was so busy that it skipped more than UNSENT_SHARE of the probes' requests."""
    return observation.account.unsent > UNSENT_SHARE * sum(track.requests for track in observation.samples.tracks)
