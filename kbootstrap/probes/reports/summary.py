"""Pure functions that summarize a probe run as statistics and findings."""

import math
from bisect import bisect_left
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

from kbootstrap.probes.kinds import is_from_pod
from kbootstrap.probes.ledger import ReadBack
from kbootstrap.probes.recording import Observation, ProberStats, Span
from kbootstrap.probes.samples import Failure, Retry, Samples, Track
from kbootstrap.probes.throttle import longest_gap

SAME_OUTAGE_SECONDS = 1.0
"""Failures at most this far apart form one outage, even if requests to other nodes succeeded in between."""

PARTIAL_OUTAGE_SECONDS = 8.0
"""The same for requests from a pod. A Service picks backends at random, so many in a row may miss the failed one."""

NOT_MEASURED = "not measured"
"""The prefix of the problem reported when it is unknown whether users would have seen the failures."""

BLIND_SECONDS = 1.0
"""A longer gap between two replica counts is reported, because the count during the gap is unknown."""


@dataclass(frozen=True, slots=True)
class Outage:
    """The time from a probe's first failed request to its next success or the run's end, in CLOCK_MONOTONIC seconds."""

    began: float
    ended: float
    failed: int

    @property
    def seconds(self) -> float:
        return self.ended - self.began


@dataclass(frozen=True, slots=True)
class ProbeSummary:
    """A probe's statistics. Latencies are in seconds and cover successful requests only; None if there were none.

    `silence` is the longest time without a successful response, starting at `silence_began`.
    """

    name: str
    requests: int
    failed: int
    retried: int
    median: float | None
    p99: float | None
    longest: float | None
    silence: float
    silence_began: float
    outages: tuple[Outage, ...]
    failures: tuple[Failure, ...] = field(repr=False)
    retries: tuple[Retry, ...] = field(repr=False)

    @property
    def outage(self) -> float:
        """The total duration of all outages, in seconds."""
        return sum(outage.seconds for outage in self.outages)

    @property
    def cells(self) -> tuple[str, ...]:
        """The request counts, latencies and total outage, formatted for a table."""
        counts = (f"{count:,}" for count in (self.requests, self.failed, self.retried))
        latencies = map(milliseconds, (self.median, self.p99, self.longest, self.silence))
        return (*counts, *latencies, f"{self.outage:.2f} s" if self.outages else "none")


@dataclass(frozen=True, slots=True)
class Replicas:
    """Statistics of the probe application's ready replicas, which were counted `counts` times.

    `lowest` is the minimum seen, `wanted` the minimum required, and `longest_gap` the most seconds between two counts.
    """

    wanted: int
    lowest: int
    counts: int
    longest_gap: float


@dataclass(frozen=True, slots=True)
class Summary:
    """The statistics and findings of a probe run. `replicas` is None if ready replicas could never be counted."""

    seconds: float
    probes: tuple[ProbeSummary, ...]
    ledgers: tuple[ReadBack, ...]
    replicas: Replicas | None
    account: ProberStats
    problems: tuple[str, ...]
    """Disruptions that users would have seen, and reasons why disruptions cannot be ruled out."""
    remarks: tuple[str, ...]
    """Other findings about the measurement."""
    resolution: float | None
    """The resolution in seconds; see `resolution`."""

    @property
    def requests(self) -> int:
        return sum(probe.requests for probe in self.probes)

    @property
    def failed(self) -> int:
        return sum(probe.failed for probe in self.probes)

    @property
    def retried(self) -> int:
        return sum(probe.retried for probe in self.probes)

    @property
    def unnoticed(self) -> bool:
        """Whether it is certain that no write was lost, and no request failed except from a pod within its budget."""
        return not self.problems


def summarize(observation: Observation) -> Summary:
    """Compute each probe's statistics, and the problems and remarks, from the record of a probe run."""
    probes = tuple(
        _summarize_probe(track, observation.began, observation.ended) for track in observation.samples.tracks
    )
    replicas = _replicas(observation)
    return Summary(
        seconds=observation.ended - observation.began,
        probes=probes,
        ledgers=observation.ledgers,
        replicas=replicas,
        account=observation.account,
        problems=tuple(_problems(observation, probes, replicas)),
        remarks=(*_remarks(observation.account, replicas), *_pod_remarks(observation, probes)),
        resolution=resolution(
            observation.samples, min((span.began for span in observation.spans), default=observation.began)
        ),
    )


def phases_at(spans: Sequence[Span], at: float) -> list[str]:
    """Return the phases that were running at a given time, as `HOST: PHASE`."""
    return [f"{span.host}: {span.phase}" for span in spans if span.began <= at <= span.ended]


def milliseconds(seconds: float | None) -> str:
    """Format a latency in milliseconds."""
    if seconds is None:
        return "-"
    return f"{seconds * 1000:.0f} ms" if seconds >= 0.01 else f"{seconds * 1000:.1f} ms"


def interval(samples: Samples) -> float | None:
    """Return the median seconds between the requests of the busiest probe; None without two requests."""
    track = max(samples.tracks, key=lambda track: track.requests, default=None)
    return round(spacing(track.began), 3) if track and len(track.began) > 1 else None


def resolution(samples: Samples, since: float) -> float | None:
    """Return the seconds between two requests of the least frequent probe after `since`, including backoffs.

    An outage is measured to within this time, and a shorter one may be missed. None if nothing was sent.
    """
    tracks = [track for track in samples.tracks if not is_from_pod(track.name)] or samples.tracks
    gaps = [spacing([at for at in track.began if at >= since]) for track in tracks]
    return round(longest_gap(max(gaps), samples.lowest_limit(since)), 3) if any(gaps) else None


def spacing(began: Sequence[float]) -> float:
    """Return the median seconds between consecutive requests; 0 for fewer than two."""
    gaps = [later - earlier for earlier, later in pairwise(sorted(began))]
    return median(gaps) if gaps else 0.0


def percentile(ordered: Sequence[float], share: float) -> float | None:
    """Return the nearest-rank percentile `share` of sorted values."""
    return ordered[max(0, math.ceil(len(ordered) * share) - 1)] if ordered else None


def _summarize_probe(track: Track, began: float, ended: float) -> ProbeSummary:
    latencies = sorted(track.seconds)
    responses = sorted(since + taken for since, taken in zip(track.began, track.seconds, strict=True))
    times = [began, *responses, max([ended, *responses[-1:]])]
    silence, since = max((later - earlier, earlier) for earlier, later in pairwise(times))
    return ProbeSummary(
        name=track.name,
        requests=track.requests,
        failed=len(track.failures),
        retried=len(track.retries),
        median=percentile(latencies, 0.5),
        p99=percentile(latencies, 0.99),
        longest=latencies[-1] if latencies else None,
        silence=silence,
        silence_began=since,
        outages=outages(track, ended),
        failures=tuple(sorted(track.failures, key=lambda failure: failure.began)),
        retries=tuple(sorted(track.retries, key=lambda move: move.began)),
    )


def outages(track: Track, ended: float) -> tuple[Outage, ...]:
    """Group a probe's failures into outages, each ending at the next successful request."""
    good = sorted(track.began)
    apart = PARTIAL_OUTAGE_SECONDS if is_from_pod(track.name) else SAME_OUTAGE_SECONDS
    groups: list[list[float]] = []
    for at in sorted(failure.began for failure in track.failures):
        if groups and (at - groups[-1][-1] <= apart or _next_good(good, groups[-1][-1], at) >= at):
            groups[-1].append(at)
        else:
            groups.append([at])
    return tuple(Outage(group[0], _next_good(good, group[-1], ended), len(group)) for group in groups)


def _next_good(good: Sequence[float], after: float, ended: float) -> float:
    index = bisect_left(good, after)
    return good[index] if index < len(good) else max(ended, after)


def _replicas(observation: Observation) -> Replicas | None:
    census = sorted(observation.samples.replica_counts)
    if not census:
        return None
    moments = [observation.began, *(at for at, _ in census), max(observation.ended, census[-1][0])]
    blind = max(later - earlier for earlier, later in pairwise(moments))
    return Replicas(observation.replicas_wanted, min(count for _, count in census), len(census), blind)


def _problems(observation: Observation, probes: Sequence[ProbeSummary], replicas: Replicas | None) -> Iterator[str]:
    if observation.account.problem:
        yield f"the measurement is incomplete: {observation.account.problem}"
    for probe in probes:
        if not probe.requests:
            yield f"{probe.name}: no request was sent"
        elif _is_over_budget(observation, probe):
            yield _describe_failures(observation, probe)
    if observation.unclear and any(_is_over_budget(observation, probe) for probe in probes):
        yield f"{NOT_MEASURED}: {observation.unclear}"
    for verdict in observation.ledgers:
        yield from ledger_problems(verdict)
    if replicas is None and observation.replicas_wanted:
        yield "the number of ready application replicas is unknown: they could never be counted"
    elif replicas is not None and replicas.lowest < replicas.wanted:
        yield f"the application had {replicas.lowest} ready replicas; its budget is {replicas.wanted}"


def _is_over_budget(observation: Observation, probe: ProbeSummary) -> bool:
    """Whether a probe's failures are a problem. Those in a pod are one only if the inventory sets a budget."""
    if not is_from_pod(probe.name):
        return bool(probe.failed)
    return any(outage.seconds > observation.budgets.get(probe.name, math.inf) for outage in probe.outages)


def _describe_failures(observation: Observation, probe: ProbeSummary) -> str:
    failed = f"{probe.failed:,} of {probe.requests:,} requests failed"
    budget = f" (an outage may last {observation.budgets[probe.name]:g} s)" if probe.name in observation.budgets else ""
    return f"{probe.name}: {failed}, for {probe.outage:.2f} s{budget}; first: {probe.failures[0].reason}"


def _pod_remarks(observation: Observation, probes: Sequence[ProbeSummary]) -> Iterator[str]:
    for probe in (probe for probe in probes if is_from_pod(probe.name)):
        if probe.failed and not _is_over_budget(observation, probe):
            yield _describe_failures(observation, probe)
    for track in (track for track in observation.samples.tracks if is_from_pod(track.name)):
        missed = observation.ended - max(
            [observation.began, *track.began, *(failure.began for failure in track.failures)]
        )
        if missed > PARTIAL_OUTAGE_SECONDS:
            yield f"{track.name}: {NOT_MEASURED} in the last {missed:.0f} s: the pod could not be reached"


def ledger_problems(verdict: ReadBack, excused: Container[str] = ()) -> list[str]:
    """Describe lost writes, or the failure to read them back, for one source. The `excused` writes may be missing."""
    if verdict.problem:
        return [f"the acknowledged writes could not be read back from {verdict.where}: {verdict.problem}"]
    if lost := [name for name in verdict.lost if name not in excused]:
        return [f"{len(lost):,} acknowledged writes are not in {verdict.where}, such as {', '.join(lost[:3])}"]
    return []


def _remarks(account: ProberStats, replicas: Replicas | None) -> Iterator[str]:
    if account.unsent:
        yield f"{account.unsent:,} requests were never sent: this machine delayed the prober for {account.late:.1f} s"
    if replicas is not None and replicas.longest_gap > BLIND_SECONDS:
        yield f"the ready replicas could not be counted for {replicas.longest_gap:.1f} s"
