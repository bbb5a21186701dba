"""Pure functions that measure a drill against its budget."""

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, pairwise

from kbootstrap.drills.model.drill import Evidence, Rule
from kbootstrap.drills.results.result import EventKind, Limit, Measurement, first_time
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes import kinds
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports.summary import Outage, ledger_problems, outages, spacing
from kbootstrap.probes.samples import Track
from kbootstrap.probes.spec import object_name
from kbootstrap.probes.throttle import longest_gap

READS = ("api-new", "api-kept")
WRITES = kinds.WRITES
NEW = ("api-new", "write-new")
"""Probes that open a new connection to the endpoint for each request."""
KEEP_ALIVE = ("api-kept", "write-kept")
APPLICATION = ("application", kinds.INGRESS)
EDGE = (kinds.EDGE,)

NO_END_SECONDS = 1.0
"""Requests that failed in the last second may just have been aborted by the end of the observation."""


def outage(what: str, seconds: float, *probes: str) -> Rule:
    """Return a rule that limits the longest outage of these probes, from any location. 0 s allows no failure."""
    return Rule(Limit(what, seconds, probes), _measure_outage)


def backend_outage(what: str, seconds: float, *probes: str) -> Rule:
    """Return a rule like `outage` for a fault that stalls one apiserver, whatever a client's connection or location.

    A response to any of the API's probes ends a stall. One probe alone may reach that apiserver many times in a row.
    """

    def measure(limit: Limit, evidence: Evidence) -> Measurement:
        tracks = active_tracks(evidence.observation, [probe for probe in probes if probe != kinds.ETCD_WRITE])
        return _measure_outage(limit, evidence, tracks)

    return Rule(Limit(what, seconds, probes), measure)


def edge_outage(cluster: Cluster, seconds: float) -> tuple[Rule, ...]:
    """Return the outage rule for applications that load balancers serve by hostname; empty if there are none."""
    return (outage("applications by name", seconds, *EDGE),) if cluster.named_applications else ()


def detection_seconds(cluster: Cluster, seconds: float) -> float:
    """Return the seconds that the VIP holder may take to detect a local fault, scaled up for slow hosts.

    keepalived checks less often on hosts that the inventory declares slow.
    """
    return seconds * cluster.settings.timeouts.of_daemons


def longest_wait(what: str, seconds: float, *probes: str) -> Rule:
    """Return a rule that limits how long any one request waits, for requests sent up to `seconds` after the fault.

    Later requests must not reach the lost server at all. This is not an outage: other requests succeed meanwhile.
    """
    return Rule(Limit(what, seconds), partial(_measure_longest_wait, probes))


def no_failures(*probes: str) -> Rule:
    """Return a rule that no request of these probes may fail."""
    return outage("requests", 0, *probes)


def no_broken_connections(what: str) -> Rule:
    """Return a rule that no open API connection may break, whether of the watch or of a keep-alive probe."""
    return Rule(Limit(what, 0), _measure_broken_connections)


def met_within(what: str, seconds: float) -> Rule:
    """Return a rule that limits the time from the fault until the `Condition` named `what` is met."""

    def measure(limit: Limit, evidence: Evidence) -> Measurement:
        at = evidence.met_at.get(what)
        return Measurement(limit, None if at is None else max(0.0, at - evidence.fault_at))

    return Rule(Limit(what, seconds), measure)


def recovers_within(what: str, seconds: float) -> Rule:
    """Return a rule that limits the time from the start of the fault's undo until the cluster is healthy again."""

    def measure(limit: Limit, evidence: Evidence) -> Measurement:
        undo, again = (
            first_time(evidence.moments, EventKind.RECOVER),
            first_time(evidence.moments, EventKind.STEADY_AGAIN),
        )
        return Measurement(limit, None if undo is None or again is None else again - undo)

    return Rule(Limit(what, seconds), measure)


def _measure_outage(limit: Limit, evidence: Evidence, pooled: Sequence[Track] = ()) -> Measurement:
    """Measure the longest outage, or the longest stall if that is longer: requests may hang without failing.

    A stall includes normal latency, and is ignored if no request may fail. The value is None if an outage did not end
    or no request was sent. The `pooled` tracks end each other's stalls.
    """
    measurements = [
        _measure_track_outage(track, limit, evidence, pooled if track in pooled else ())
        for track in active_tracks(evidence.observation, limit.probes)
    ]
    none = Measurement(limit, None, "no request was sent")
    return max(
        measurements,
        key=lambda measurement: math.inf if measurement.seconds is None else measurement.seconds,
        default=none,
    )


def _measure_longest_wait(probes: Sequence[str], limit: Limit, evidence: Evidence) -> Measurement:
    waits = [
        (began + seconds - max(began, evidence.fault_at), track.name)
        for track in active_tracks(evidence.observation, probes)
        for began, seconds in (
            *zip(track.began, track.seconds, strict=True),
            *((failure.began, failure.seconds) for failure in track.failures),
        )
        if began + seconds > evidence.fault_at and began <= evidence.fault_at + limit.seconds
    ]
    longest = max(waits, default=None)
    return Measurement(limit, None, "no request was sent") if longest is None else Measurement(limit, *longest)


def active_tracks(observation: Observation, probes: Sequence[str]) -> list[Track]:
    """Return the recorded requests of each probe of these kinds, from any location, if it sent any."""
    return [track for track in observation.samples.tracks if kinds.kind_of(track.name) in probes and track.requests]


def _measure_track_outage(track: Track, limit: Limit, evidence: Evidence, pooled: Sequence[Track]) -> Measurement:
    ended = evidence.observation.ended
    failed = [outage for outage in outages(track, ended) if outage.ended > evidence.fault_at]
    if failed and failed[-1].began > max(track.began, default=0.0) and ended - failed[-1].began > NO_END_SECONDS:
        return Measurement(limit, None, f"{_describe_failures(track, failed)}; it did not end")
    longest = max((outage.seconds for outage in failed), default=0.0)
    lowest = evidence.observation.samples.lowest_limit(evidence.fault_at)
    stall = longest_stall(track, evidence.fault_at, ended, lowest, pooled) if limit.seconds else 0.0
    slow = "slow responses, but " if stall > limit.seconds else ""
    detail = _describe_failures(track, failed) if failed else f"{track.name}: {slow}none failed"
    return Measurement(limit, max(longest, stall), detail)


def longest_outage(evidence: Evidence) -> float | None:
    """Return the longest API outage, regardless of limits: infinite if it did not end, None without requests."""
    probes = (*READS, *WRITES)
    if not active_tracks(evidence.observation, probes):
        return None
    measurement = _measure_outage(Limit("API requests", math.inf, probes), evidence)
    return math.inf if measurement.seconds is None else measurement.seconds


def _describe_failures(track: Track, track_outages: Sequence[Outage]) -> str:
    reasons = [failure.reason for failure in track.failures if failure.began >= track_outages[0].began]
    failed = sum(outage.failed for outage in track_outages)
    return f"{track.name}: {failed} requests failed; first: {reasons[0]}"


def longest_stall(
    track: Track, since: float, until: float, lowest_rate: float = math.inf, pooled: Sequence[Track] = ()
) -> float:
    """Return the longest wait for a successful response after `since`, to this probe or a `pooled` one.

    This is the time between two successful responses, minus the time before the next request was due: neither a probe
    interval of 0.1 s nor a backoff to `lowest_rate` is an outage. Time in which requests were due but not sent counts.
    """
    good = [began + seconds for began, seconds in zip(track.began, track.seconds, strict=True)]
    bad = [(failure.began + failure.seconds, failure.began) for failure in track.failures]
    requests = sorted((*zip(good, track.began, strict=True), *bad))
    ended, began = [end for end, _ in requests], [begin for _, begin in requests]
    pending = list(accumulate(reversed(began), min))[::-1]
    gap = longest_gap(spacing(began), lowest_rate)
    good += [at + seconds for other in pooled for at, seconds in zip(other.began, other.seconds, strict=True)]
    last = max([until, *good])
    moments = [since, *sorted(at for at in good if at > since), last]

    def waited(earlier: float, later: float) -> float:
        unanswered = bisect_right(ended, earlier)
        due = earlier + gap
        next_request = min(pending[unanswered], due) if unanswered < len(pending) else due
        return later - max(earlier, next_request)

    return max(0.0, *(waited(earlier, later) for earlier, later in pairwise(moments)))


def last_outage_end(observation: Observation, since: float, probes: Sequence[str]) -> float | None:
    """Return the end of the last outage that any of the probes saw after `since`, or None if there was none."""
    ends = [
        outage.ended
        for track in active_tracks(observation, probes)
        for outage in outages(track, observation.ended)
        if outage.ended > since
    ]
    return max(ends, default=None)


def _measure_broken_connections(limit: Limit, evidence: Evidence) -> Measurement:
    """Count broken connections. The watch also detects breaks that keep-alive probes miss between two requests."""
    samples = evidence.observation.samples
    cuts = [(at, f"the watch: {reason}") for at, reason in samples.interruptions]
    moves = [
        (move.began + move.seconds, f"{track.name}: {move.reason}")
        for track in active_tracks(evidence.observation, KEEP_ALIVE)
        for move in track.retries
    ]
    broken = sorted(event for event in (*cuts, *moves) if event[0] > evidence.fault_at)
    if not broken:
        return Measurement(limit, 0.0)
    at, why = broken[0]
    after = at - evidence.fault_at
    return Measurement(limit, None, f"{len(broken)} broke; first, {after:.2f} s after the fault, {why}")


def failed_since(tracks: Sequence[Track], since: float) -> list[str]:
    """Describe, by probe, the requests that failed after `since`. One that timed out may have been sent before.

    A probe without any response is also reported, because hanging requests have not failed yet.
    """
    problems = []
    for track in tracks:
        reasons = [failure.reason for failure in track.failures if failure.began + failure.seconds >= since]
        if reasons:
            problems.append(f"{track.name}: {len(reasons)} requests failed; first: {reasons[0]}")
        elif not any(began >= since for began in reversed(track.began)):
            problems.append(f"{track.name}: no response to any request")
    return problems


def count_allowed_losses(observation: Observation, durable_until: float | None) -> int:
    """Count the missing acknowledged writes that are allowed to be lost: those newer than the restored backup."""
    late = _acknowledged_after(observation, durable_until)
    return max((len(late.intersection(reading.lost)) for reading in observation.ledgers), default=0)


def describe_losses(observation: Observation, durable_until: float | None = None) -> list[str]:
    """Describe the problems found when reading the probes' writes back, except losses newer than `durable_until`."""
    late = _acknowledged_after(observation, durable_until)
    return [problem for reading in observation.ledgers for problem in ledger_problems(reading, late)]


@dataclass(frozen=True, slots=True)
class WatchSummary:
    """What the probes' long-running API watch saw: the acknowledged writes it missed, and its maximum event delay."""

    events: int
    missing: tuple[str, ...]
    max_delay: float
    interruptions: tuple[tuple[float, str], ...]

    @property
    def description(self) -> str:
        """A one-line summary of the watch's events, maximum delay and interruptions."""
        often = {0: "no interruptions", 1: "1 interruption"}.get(
            len(self.interruptions), f"{len(self.interruptions)} interruptions"
        )
        first = f" ({self.interruptions[0][1]})" if self.interruptions else ""
        return (
            f"a watch reported {self.events:,} writes, at most {self.max_delay:.2f} s after acknowledgment,"
            f" with {often}{first}"
        )


def summarize_watch(observation: Observation, durable_until: float | None = None) -> WatchSummary | None:
    """Summarize the API watch, or return None if it saw nothing. It may miss writes newer than `durable_until`."""
    samples = observation.samples
    if not samples.seen:
        return None
    missing, latest = [], 0.0
    for track in active_tracks(observation, kinds.API_WRITES):
        for serial, began, seconds in zip(track.serials, track.began, track.seconds, strict=True):
            name = object_name(track.name, serial)
            if name in samples.seen:
                latest = max(latest, samples.seen[name] - began - seconds)
            elif durable_until is None or began + seconds <= durable_until:
                missing.append(name)
    return WatchSummary(len(samples.seen), tuple(sorted(missing)), latest, tuple(samples.interruptions))


def _acknowledged_after(observation: Observation, moment: float | None) -> frozenset[str]:
    if moment is None:
        return frozenset()
    return frozenset(
        object_name(track.name, serial)
        for track in observation.samples.tracks
        for serial, began, seconds in zip(track.serials, track.began, track.seconds, strict=True)
        if began + seconds > moment
    )
