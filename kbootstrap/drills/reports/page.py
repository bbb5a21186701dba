"""Drill results as a self-contained HTML file, about 150 kB per drill."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.drills.reports.text import count_lost_writes, format_duration, format_limit, format_measured, summary
from kbootstrap.drills.results.result import DrillResult, EventKind, Measurement, TimelineEvent, Verdict, first_time
from kbootstrap.drills.results.serialization import with_relative_times
from kbootstrap.probes.ledger import ReadBack
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports.drawing import ChartEvent, Drawing, crop
from kbootstrap.probes.reports.page import describe_prober
from kbootstrap.probes.reports.report import reasons
from kbootstrap.probes.reports.summary import ProbeSummary, milliseconds, summarize
from kbootstrap.render.renderer import render_file

BEFORE, AFTER = 2.0, 3.0
"""Seconds that the zoomed view shows before the fault and after its effects."""

CLOSE_SECONDS = 10.0
"""The minimum duration of the zoomed view."""

SHARE = 0.7
"""The zoomed view is omitted if it would cover more than this share of the full view."""

TONES = {
    EventKind.FAULT: "bad",
    EventKind.DETECTED: "",
    EventKind.VIP_MOVED: "",
    EventKind.LEADER: "",
    EventKind.SERVING: "good",
    EventKind.RECOVER: "",
    EventKind.STEADY_AGAIN: "good",
}
"""The events that are drawn as lines in the charts, and their colors. Others appear only in the table."""

TOGETHER_SECONDS = 3.0
"""Events with identical text from several hosts are merged if they are less than this far apart."""

RESPONSES = (EventKind.FAULT, EventKind.DETECTED, EventKind.VIP_MOVED, EventKind.LEADER, EventKind.SERVING)
"""The events that the zoomed view covers."""


@dataclass(frozen=True, slots=True)
class LimitRow:
    """A row of the budget table. `share` is the percentage of the limit used, capped at 100."""

    what: str
    found: str
    allowed: str
    detail: str
    share: int
    within: bool


@dataclass(frozen=True, slots=True)
class LedgerRow:
    """A table row with the result of reading the probes' writes back from the API or from one etcd member."""

    where: str
    cells: tuple[str, ...]
    verdict: str
    good: bool


@dataclass(frozen=True, slots=True)
class Section:
    """The report section for one drill. Unknown values are empty."""

    result: DrillResult
    tone: str
    began: str
    targets: str
    recovery: str
    resolution: str
    duration: str
    limits: tuple[LimitRow, ...]
    remarks: tuple[str, ...]
    events: tuple[tuple[str, str, str, TimelineEvent], ...]
    """The timeline: each event after its time since the fault, its name and its tone."""
    zoomed: Drawing | None
    full: Drawing | None
    probes: tuple[ProbeSummary, ...]
    reasons: tuple[tuple[str, str, str, str], ...]
    """Why requests failed: the probe, the first occurrence, the count and the reason."""
    jitter: tuple[tuple[str, ...], ...]
    ledger: tuple[LedgerRow, ...]
    setting: tuple[tuple[str, str], ...]
    prober: str


def html(results: Sequence[DrillResult]) -> bytes:
    """Render drill results as a self-contained HTML report."""
    settings = [result.setting for result in results if result.setting] or [{}]
    shared = {name: value for name, value in settings[0].items() if all(other.get(name) == value for other in settings)}
    single = results[0] if len(results) == 1 else None
    cluster = ", ".join(dict.fromkeys(result.cluster for result in results))
    run, *others = dict.fromkeys(result.series or result.run for result in results)
    runs = f"run {run}{f' and {len(others)} more' if others else ''}"
    seconds = sum(result.seconds for result in results)
    total = format_duration(seconds) if seconds < 120 else f"{seconds / 60:.0f} min"
    return render_file(
        "drills/report.html.j2",
        title=f"{single.title} · {cluster}" if single else f"Failover drills · {cluster}",
        subtitle=f"{min(result.began for result in results):%Y-%m-%d %H:%M:%S} UTC · {total} · {runs}",
        good=all(result.verdict is Verdict.PASSED for result in results),
        verdict=summary(results),
        setting=tuple(shared.items()),
        parts=tuple(_section(with_relative_times(result), shared) for result in results),
    )


def _section(result: DrillResult, shared: dict[str, str]) -> Section:
    observation = result.seen
    probes = summarize(observation).probes if observation else ()
    fault = first_time(result.moments, EventKind.FAULT)
    zero = fault or 0.0
    return Section(
        result=result,
        tone={Verdict.PASSED: "good", Verdict.FAILED: "bad"}.get(result.verdict, "odd"),
        began=f"{result.began:%H:%M:%S}",
        targets=", ".join(result.hosts),
        recovery=format_duration(result.recovery) if result.recovery is not None else "",
        resolution=format_duration(result.resolution) if result.resolution else "",
        duration=format_duration(result.seconds),
        limits=tuple(map(_limit, result.measured)),
        remarks=(*result.remarks, *result.notes),
        events=tuple(
            (_since(event.at - zero), _event_name(event.kind), TONES.get(event.kind, ""), event)
            for event in sorted(result.moments, key=lambda event: event.at)
        ),
        zoomed=_zoomed_view(result, observation, probes, fault) if observation and fault is not None else None,
        full=Drawing.of(observation, probes, _chart_events(result), zero) if observation and probes else None,
        probes=probes,
        reasons=tuple(
            (probe.name, _since(first - zero), f"{count:,}", reason)
            for probe in probes
            for reason, count, first in reasons(probe)
        ),
        jitter=tuple(
            (jitter.probe, *map(milliseconds, (jitter.median, jitter.p99, jitter.longest))) for jitter in result.jitter
        ),
        ledger=tuple(
            _ledger(reading, allowed=bool(result.excused) and not count_lost_writes(result))
            for reading in (observation.ledgers if observation else ())
        ),
        setting=tuple((name, value) for name, value in result.setting.items() if name not in shared),
        prober=describe_prober(observation.account) if observation and probes else "",
    )


def _event_name(kind: EventKind) -> str:
    return "recovered" if kind is EventKind.STEADY_AGAIN else str(kind)


def _since(seconds: float) -> str:
    return f"{round(seconds, 2) + 0.0:+.2f} s"  # no minus before a zero


def _limit(measured: Measurement) -> LimitRow:
    limit, seconds = measured.limit, measured.seconds
    used = 100.0 if seconds is None or (not limit.seconds and seconds) else 100 * seconds / (limit.seconds or 1)
    return LimitRow(
        limit.what,
        format_measured(measured),
        format_limit(limit),
        measured.detail,
        round(min(used, 100)),
        measured.within,
    )


def _chart_events(result: DrillResult) -> list[ChartEvent]:
    """Return the timeline events to chart, with near-simultaneous duplicates merged and the fault detected once."""
    groups: list[list[TimelineEvent]] = []
    for moment in sorted(result.moments, key=lambda moment: moment.at):
        same = next((group for group in groups if _is_duplicate(group[-1], moment)), None)
        if same is not None:
            same.append(moment)
        elif moment.kind in TONES:
            groups.append([moment])
    return [ChartEvent(group[0].at, _label(group), TONES[group[0].kind]) for group in groups]


def _is_duplicate(earlier: TimelineEvent, later: TimelineEvent) -> bool:
    if earlier.kind is EventKind.DETECTED:
        return later.kind is EventKind.DETECTED
    return (earlier.kind, earlier.text) == (later.kind, later.text) and later.at - earlier.at < TOGETHER_SECONDS


def _label(events: Sequence[TimelineEvent]) -> str:
    first = events[0]
    words = first.text if first.kind is EventKind.LEADER else _event_name(first.kind)
    alone = first.kind is EventKind.DETECTED or len({moment.host for moment in events}) == 1
    return f"{words} ({first.host})" if first.host and alone else words


def _zoomed_view(
    result: DrillResult, observation: Observation, probes: Sequence[ProbeSummary], fault: float
) -> Drawing | None:
    """Chart the seconds around the fault and its effects, until it is reverted; None if that is most of the drill."""
    undone = next((moment.at for moment in result.moments if moment.kind is EventKind.RECOVER), observation.ended)
    outage_ends = [outage.ended for probe in probes for outage in probe.outages if outage.began < undone]
    effects = [moment.at for moment in result.moments if moment.kind in RESPONSES and moment.at < undone]
    began = max(observation.began, fault - BEFORE)
    ended = min(observation.ended, max([began + CLOSE_SECONDS, *(at + AFTER for at in (*outage_ends, *effects))]))
    if not probes or ended - began > SHARE * (observation.ended - observation.began):
        return None
    return Drawing.of(crop(observation, began, ended), probes, _chart_events(result), fault)


def _ledger(reading: ReadBack, *, allowed: bool) -> LedgerRow:
    counts = (reading.acknowledged, len(reading.lost), reading.failed, len(reading.unexpected), reading.unknown)
    if reading.problem:
        verdict = f"not read: {reading.problem}"
    elif reading.lost:
        verdict = "only writes newer than the backup are lost" if allowed else "lost: " + ", ".join(reading.lost[:3])
    else:
        verdict = "all present"
    cells = (*(f"{count:,}" for count in counts), f"{reading.unknown_present:,}")
    return LedgerRow(reading.where, cells, verdict, reading.good or (allowed and not reading.problem))
