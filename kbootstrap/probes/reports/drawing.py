"""The layout of the timeline chart: a lane per probe, ready replicas, phases per host, and a vertical line per event.

Every report that shows probes renders it with templates/report/drawing.html.j2. No I/O.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Self

from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports import plot
from kbootstrap.probes.reports.plot import Axis, HostBars, Lane
from kbootstrap.probes.reports.summary import ProbeSummary, interval
from kbootstrap.probes.samples import Samples, Track

MARGIN = 120
"""The minimum margin left of the axis, for names."""

NAME_LETTER = 7.0
"""The width of a character in a name in the margin."""

GAP = 26
"""The gap between two parts of the drawing."""

MARK_HEIGHT = 13
"""The row height of event labels, which are above the plots; adjacent labels go into different rows."""

MARK_LETTER = 6.0
"""The width of a character in an event label."""

RUNS_LEFT = 0.7
"""Labels of events beyond this share of the axis extend to the left."""


@dataclass(frozen=True, slots=True)
class ChartEvent:
    """An event to draw. `tone` is `good`, `bad` or empty."""

    at: float
    text: str
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Placed:
    """A probe's lane or a host's phase bars, with its vertical position and height in the timeline chart."""

    y: int
    part: Lane | HostBars
    height: int


@dataclass(frozen=True, slots=True)
class PlacedEvent:
    """An event with its position, and the row and text anchor of its label."""

    x: float
    row: int
    text: str
    anchor: str
    tone: str

    @property
    def y(self) -> int:
        return GAP + self.row * MARK_HEIGHT

    @property
    def extent(self) -> tuple[float, float]:
        """The left and right edge of the label."""
        width = len(self.text) * MARK_LETTER + 8
        return (self.x, self.x + width) if self.anchor == "start" else (self.x - width, self.x)


@dataclass(frozen=True, slots=True)
class Drawing:
    """The laid-out timeline chart, for the HTML template. `began` is the axis start, in seconds from the axis zero."""

    lanes: tuple[Placed, ...]
    hosts: tuple[Placed, ...]
    replicas: str
    replicas_y: int
    replicas_most: int
    replicas_budget_y: float
    moments: tuple[PlacedEvent, ...]
    ticks: tuple[tuple[float, str], ...]
    height: int
    began: float
    seconds: float
    margin: int
    grid: tuple[tuple[float, str], ...] = tuple((plot.height_of(seconds), label) for seconds, label in plot.GRID)
    width: int = plot.WIDTH
    lane_height: int = plot.HEIGHT
    replicas_height: int = plot.REPLICAS_HEIGHT
    bar_height: int = plot.BAR_HEIGHT

    @classmethod
    def of(
        cls,
        observation: Observation,
        probes: Sequence[ProbeSummary],
        moments: Sequence[ChartEvent],
        zero: float | None = None,
    ) -> Self:
        """Lay out a whole observation. Axis times are relative to `zero`, by default the observation's start."""
        column = max(plot.COLUMN_SECONDS, plot.COLUMN_REQUESTS * (interval(observation.samples) or 0.0))
        axis = Axis(observation.began, observation.ended, observation.began if zero is None else zero, column)
        placed = _moments(moments, axis)
        top = GAP + (max(moment.row for moment in placed) + 1) * MARK_HEIGHT if placed else GAP
        outages = {probe.name: probe.outages for probe in probes}
        lanes, y = _stacked(
            [(plot.lane(track, axis, outages[track.name]), plot.HEIGHT) for track in observation.samples.tracks],
            GAP,
            top,
        )
        replicas_y = y
        most = max([1, observation.replicas_wanted, *(count for _, count in observation.samples.replica_counts)])
        replicas = plot.replicas(observation, axis, most)
        y += plot.REPLICAS_HEIGHT + GAP if replicas else 0
        hosts, y = _stacked(
            [(part, part.rows * (plot.BAR_HEIGHT + 3)) for part in plot.bars(observation.spans, axis)], 8, y
        )
        longest = max((len(track.name) for track in observation.samples.tracks), default=0)
        return cls(
            lanes=lanes,
            hosts=hosts,
            replicas=replicas,
            replicas_y=replicas_y,
            replicas_most=most,
            replicas_budget_y=round(plot.REPLICAS_HEIGHT * (1 - observation.replicas_wanted / most), 1),
            moments=placed,
            ticks=tuple(axis.ticks),
            height=y + GAP,
            began=round(axis.began - axis.zero, 3),
            seconds=round(axis.ended - axis.began, 3),
            margin=max(MARGIN, round(longest * NAME_LETTER) + MARK_HEIGHT),
        )


def crop(observation: Observation, began: float, ended: float) -> Observation:
    """Return the part of an observation from `began` to `ended`."""
    before = [count for at, count in observation.samples.replica_counts if at < began]
    census = [(at, count) for at, count in observation.samples.replica_counts if began <= at <= ended]
    return replace(
        observation,
        began=began,
        ended=ended,
        samples=Samples(
            [_cropped(track, began, ended) for track in observation.samples.tracks],
            [*((began, count) for count in before[-1:]), *census],
        ),
        spans=tuple(span for span in observation.spans if span.ended >= began and span.began <= ended),
    )


def _cropped(track: Track, began: float, ended: float) -> Track:
    good = [index for index, at in enumerate(track.began) if began <= at <= ended]
    part = Track(track.name, highest=track.highest)
    part.serials.extend(track.serials[index] for index in good)
    part.began.extend(track.began[index] for index in good)
    part.seconds.extend(track.seconds[index] for index in good)
    part.failures.extend(failure for failure in track.failures if began <= failure.began <= ended)
    part.retries.extend(move for move in track.retries if began <= move.began <= ended)
    return part


def _stacked(
    parts: list[tuple[Lane, int]] | list[tuple[HostBars, int]], gap: int, y: int
) -> tuple[tuple[Placed, ...], int]:
    """Stack probe lanes or host bars in the timeline chart from `y` down; return them and the next free y."""
    placed = []
    for part, height in parts:
        placed.append(Placed(y, part, height))
        y += height + gap
    return tuple(placed), y


def _moments(moments: Sequence[ChartEvent], axis: Axis) -> tuple[PlacedEvent, ...]:
    """Place each event in the first row where its label overlaps no other."""
    placed: list[PlacedEvent] = []
    for moment in sorted(moments, key=lambda moment: moment.at):
        if not axis.began <= moment.at <= axis.ended:
            continue
        x = axis.x(moment.at)
        anchor = "start" if x < plot.WIDTH * RUNS_LEFT else "end"
        rows = (PlacedEvent(x, row, moment.text, anchor, moment.tone) for row in range(len(moments)))
        placed.append(next(event for event in rows if not any(_overlap(event, other) for other in placed)))
    return tuple(placed)


def _overlap(event: PlacedEvent, other: PlacedEvent) -> bool:
    (left, right), (other_left, other_right) = event.extent, other.extent
    return event.row == other.row and left < other_right and other_left < right
