"""Geometry of the report's timeline. Each pixel column aggregates the requests that began in its time span."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kbootstrap.grouping import grouped
from kbootstrap.probes.recording import Observation, Span
from kbootstrap.probes.reports.summary import Outage, percentile
from kbootstrap.probes.samples import Track

WIDTH = 1000
"""The width of the axis, in columns."""

COLUMN_SECONDS = 0.1
"""The minimum time span of a column: five requests of a probe."""

COLUMN_REQUESTS = 2
"""The minimum number of requests per column, for probes with a lower rate."""

HEIGHT = 72
"""The height of a probe's lane."""

REPLICAS_HEIGHT = 36
BAR_HEIGHT = 18

FASTEST = 0.0005
SLOWEST = 10.0
"""Seconds at the bottom and the top of the logarithmic scale."""

GRID = ((0.001, "1 ms"), (0.01, "10 ms"), (0.1, "100 ms"), (1.0, "1 s"))

LETTER = 6.2
"""Width of a letter in a bar."""

MIN_FAILURE_HEIGHT = 14
"""The minimum height of a failure, so that it is visible among many successful requests."""

HUES = 8
"""The number of phase colors, which must match the template."""


@dataclass(frozen=True, slots=True)
class Axis:
    """The time axis from `began` to `ended`, in CLOCK_MONOTONIC seconds. Labels are relative to `zero`."""

    began: float
    ended: float
    zero: float
    column_seconds: float = COLUMN_SECONDS

    def x(self, at: float) -> float:
        """Return the x coordinate of a time, clamped to the axis."""
        share = (at - self.began) / max(self.ended - self.began, 1e-9)
        return round(min(max(share, 0.0), 1.0) * WIDTH, 1)

    @property
    def step(self) -> int:
        """The width of a chart column in pixels: 1, or more if the run is so short that `column_seconds` needs more."""
        return max(1, round(WIDTH * self.column_seconds / max(self.ended - self.began, 1e-9)))

    def width(self, x: int) -> int:
        """Return the width of the column that starts at `x`. The last one may be narrower."""
        return min(self.step, WIDTH - x)

    def column(self, at: float) -> int:
        """Return the left edge of the column that contains a time."""
        return min(int(self.x(at)), WIDTH - 1) // self.step * self.step

    @property
    def ticks(self) -> list[tuple[float, str]]:
        """About ten ticks, at round times relative to `zero`."""
        seconds = self.ended - self.began
        step = next((step for step in (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800) if seconds / step <= 12), 3600)
        first, last = math.ceil((self.began - self.zero) / step), math.floor((self.ended - self.zero) / step)
        return [(self.x(self.zero + at * step), _format_time(at * step)) for at in range(first, last + 1)]


@dataclass(frozen=True, slots=True)
class Band:
    """The shaded band that marks an outage."""

    x: float
    width: float
    title: str


@dataclass(frozen=True, slots=True)
class Lane:
    """A probe's lane: SVG paths for its maximum and median latency, failures and retries, and its outages."""

    name: str
    slowest: str
    median: str
    failures: str
    moves: str
    outages: tuple[Band, ...]


@dataclass(frozen=True, slots=True)
class Bar:
    """The bar in the timeline chart that shows when one phase ran on one host."""

    x: float
    width: float
    row: int
    label: str
    title: str
    hue: int
    failed: bool


@dataclass(frozen=True, slots=True)
class HostBars:
    """The bars of one host's phases in the timeline chart. Overlapping phases are in different rows."""

    host: str
    bars: tuple[Bar, ...]
    rows: int


def lane(track: Track, axis: Axis, outages: Sequence[Outage]) -> Lane:
    """Build the strip of the timeline chart that shows one probe's latencies, failures, retries and outages."""
    columns: dict[int, list[float]] = {}
    for began, seconds in zip(track.began, track.seconds, strict=True):
        columns.setdefault(axis.column(began), []).append(seconds)
    failed = Counter(axis.column(failure.began) for failure in track.failures)
    heights = {x: HEIGHT * count / (count + len(columns.get(x, ()))) for x, count in failed.items()}
    medians = {x: height_of(percentile(sorted(values), 0.5) or 0.0) for x, values in columns.items()}
    return Lane(
        name=track.name,
        slowest="".join(_column(x, HEIGHT - height_of(max(columns[x])), axis.width(x)) for x in sorted(columns)),
        median=_line_path(medians, axis),
        failures="".join(_column(x, max(MIN_FAILURE_HEIGHT, round(heights[x])), axis.width(x)) for x in sorted(failed)),
        moves="".join(f"M{x} 0v6h2v-6z" for x in sorted({axis.column(move.began) for move in track.retries})),
        outages=tuple(
            _band(outage, axis) for outage in outages if outage.ended >= axis.began and outage.began <= axis.ended
        ),
    )


def _band(outage: Outage, axis: Axis) -> Band:
    x = axis.x(outage.began)
    return Band(x, round(max(axis.x(outage.ended) - x, 1.0), 1), f"{outage.failed:,} failed in {outage.seconds:.2f} s")


def replicas(observation: Observation, axis: Axis, most: int) -> str:
    """Return an SVG step path of the number of ready replicas over time, with `most` replicas at the top."""
    path, last = "", None
    for at, count in sorted(observation.samples.replica_counts):
        if count != last:
            level = round(REPLICAS_HEIGHT * (1 - min(count, most) / most), 1)
            path += f"H{axis.x(at)}V{level}" if path else f"M{axis.x(at)} {level}"
            last = count
    return f"{path}H{WIDTH}" if path else ""


def bars(spans: Sequence[Span], axis: Axis) -> list[HostBars]:
    """Group the phases by host, with hosts in the order of their first phase."""
    hues = {phase: number % HUES for number, phase in enumerate(dict.fromkeys(span.phase for span in spans))}
    return [_host_bars(host, own, axis, hues) for host, own in grouped(spans, lambda span: span.host).items()]


def _host_bars(host: str, spans: Sequence[Span], axis: Axis, hues: dict[str, int]) -> HostBars:
    row_ends: list[float] = []
    drawn = []
    for span in sorted(spans, key=lambda span: span.began):
        row = next((row for row, until in enumerate(row_ends) if until <= span.began), len(row_ends))
        row_ends[row : row + 1] = [span.ended]
        x = axis.x(span.began)
        width = round(max(axis.x(span.ended) - x, 1.0), 1)
        label = span.phase if len(span.phase) * LETTER < width - 4 else ""
        error = f": {span.error}" if span.error else ""
        title = f"{span.host}: {span.phase}, {span.ended - span.began:.1f} s{error}"
        drawn.append(Bar(x, width, row, label, title, hues[span.phase], failed=span.error is not None))
    return HostBars(host, tuple(drawn), len(row_ends))


def _column(x: int, height: float, width: int) -> str:
    return f"M{x} {HEIGHT}v-{height:g}h{width}v{height:g}z"


def _line_path(points: Mapping[int, float], axis: Axis) -> str:
    """Return an SVG path through the points of adjacent chart columns, with a gap where a column has no point."""
    return "".join(
        f"{'L' if x - axis.step in points else 'M'}{x} {points[x]:g}h{axis.width(x)}" for x in sorted(points)
    )


def height_of(seconds: float) -> float:
    """Return the y coordinate of a latency in a probe's logarithmic chart, in pixels from the chart's top."""
    bounded = min(max(seconds, FASTEST), SLOWEST)
    return round(HEIGHT * (1 - math.log(bounded / FASTEST) / math.log(SLOWEST / FASTEST)), 1)


def _format_time(seconds: int) -> str:
    if seconds < 0:
        return f"−{_format_time(-seconds)}"  # noqa: RUF001 - a minus sign
    return f"{seconds} s" if seconds < 60 else f"{seconds // 60}:{seconds % 60:02d}"
