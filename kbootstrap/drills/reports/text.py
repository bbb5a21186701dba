"""Text formatting for drill results, shared by all reports."""

from collections.abc import Sequence

from kbootstrap.drills.results.result import DrillResult, Limit, Measurement, Verdict
from kbootstrap.probes.reports.report import format_resolution

EXACT_SECONDS = 10.0
"""Durations from this value on are shown with one decimal place."""


def format_duration(seconds: float | None) -> str:
    """Format seconds as, for example, `1.25 s`; None becomes `-`."""
    if seconds is None:
        return "-"
    return f"{seconds:.2f} s" if seconds < EXACT_SECONDS else f"{seconds:.1f} s"


def format_limit(limit: Limit) -> str:
    """Format what a limit allows: a duration, `none` if no request may fail, or `always` for an invariant."""
    if limit.is_invariant:
        return "always"
    return "none" if limit.probes and not limit.seconds else f"{limit.seconds:g} s"


def format_measured(measured: Measurement) -> str:
    """Format a measured value: a duration, `no outage`, or `yes` or `no` for an invariant."""
    if measured.limit.is_invariant:
        return "yes" if measured.within else "no"
    if measured.seconds is None:
        return "not during the observation"
    if measured.limit.probes and not measured.seconds:
        return "no outage"
    return format_duration(measured.seconds)


def count_lost_writes(result: DrillResult) -> int:
    """Count the acknowledged writes that were unexpectedly lost, in the API or etcd member that lacks the most."""
    if result.seen is None:
        return 0
    return max([0, *(len(reading.lost) - result.excused for reading in result.seen.ledgers)])


def summary(results: Sequence[DrillResult]) -> str:
    """Summarize drill results in one line: the verdicts, any lost writes, and the coarsest time resolution."""
    coarsest = max((result.resolution or 0.0 for result in results), default=0.0)
    counts = {verdict: sum(result.verdict is verdict for result in results) for verdict in Verdict}
    tally = ", ".join(f"{count} {verdict}" for verdict, count in counts.items() if count) or "no drill was run"
    verdicts = str(results[0].verdict) if len(results) == 1 else tally
    parts = (verdicts, describe_writes(results), format_resolution(coarsest) if coarsest else "")
    return "; ".join(filter(None, parts))


def describe_writes(results: Sequence[DrillResult]) -> str:
    """Summarize the acknowledged writes of all drills; empty if none were read back."""
    readings = [reading for result in results if result.seen for reading in result.seen.ledgers]
    if not readings:
        return ""
    missing = sum(count_lost_writes(result) for result in results)
    if missing:
        return f"{missing:,} acknowledged writes are lost"
    unread = next((reading for reading in readings if reading.problem), None)
    if unread:
        return f"cannot determine whether acknowledged writes are lost: {unread.where}: {unread.problem}"
    writes = sum(
        max((ledger.acknowledged for ledger in result.seen.ledgers), default=0) for result in results if result.seen
    )
    newer = sum(result.excused for result in results)
    exception = f", except {newer:,} newer than the restored backup" if newer else ""
    return f"no acknowledged write of {writes:,} is lost{exception}"
