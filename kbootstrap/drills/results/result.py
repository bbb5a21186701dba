"""The result of a drill: the immutable data from which every report is generated."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from kbootstrap.probes.kinds import is_from_pod
from kbootstrap.probes.pace import Jitter
from kbootstrap.probes.recording import Observation


class Verdict(StrEnum):
    """How a drill ended."""

    PASSED = "passed"
    """All limits were met, no acknowledged write was lost, and the cluster is back in its steady state."""
    FAILED = "failed"
    REFUSED = "refused"
    """A safety check blocked the drill. The cluster is unchanged."""
    NOT_MEASURED = "not measured"
    """The hosts or this machine were too busy to distinguish an outage from their own latency."""
    CUT_SHORT = "cut short"
    """The drill was interrupted, and its fault was undone."""


class EventKind(StrEnum):
    """The kind of an event on a drill's timeline."""

    STEADY = "steady"
    ARMED = "armed"
    FAULT = "fault"
    DETECTED = "detected"
    VIP_MOVED = "vip moved"
    LEADER = "leader"
    SERVING = "serving"
    """The first successful request after the last failed one."""
    RECOVER = "recover"
    """The undo began."""
    STEADY_AGAIN = "steady again"
    NOTE = "note"


@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """An event on the timeline. `at` is in CLOCK_MONOTONIC seconds on the machine that runs the drill."""

    at: float
    kind: EventKind
    text: str
    host: str = ""


def first_time(moments: Iterable[TimelineEvent], kind: EventKind) -> float | None:
    """Return the time of the first event of this kind."""
    return next((moment.at for moment in moments if moment.kind is kind), None)


@dataclass(frozen=True, slots=True)
class Limit:
    """An entry in a drill's budget: `what` may take at most `seconds`.

    With `probes`, it limits the longest outage that any of them saw, and 0 seconds means that no request may fail.
    Without, the drill defines the measurement, such as the time until a new leader, and 0 seconds means that `what` is
    an invariant.
    """

    what: str
    seconds: float
    probes: tuple[str, ...] = ()

    @property
    def is_invariant(self) -> bool:
        """Whether the limit is a condition that must always hold, rather than a maximum duration."""
        return not self.seconds and not self.probes


@dataclass(frozen=True, slots=True)
class Measurement:
    """The measurement for a limit. `seconds` is None if a condition was never met or an invariant was violated."""

    limit: Limit
    seconds: float | None
    detail: str = ""

    @property
    def within(self) -> bool:
        return self.seconds is not None and self.seconds <= self.limit.seconds


@dataclass(frozen=True, slots=True)
class DrillResult:
    """The result of one drill, from the steady-state check before it to the one after it.

    `series` is the run ID of the first of several drills requested together, such as a suite; empty for a single drill.
    `hosts` are the targets. `problems` explains why the drill did not pass, `remarks` holds other important findings,
    and `notes` holds routine details. `setting` records the versions and configuration. `seen` is None if the drill was
    refused.
    """

    drill: str
    title: str
    cluster: str
    run: str
    began: datetime
    seconds: float
    verdict: Verdict
    hosts: tuple[str, ...] = ()
    measured: tuple[Measurement, ...] = ()
    problems: tuple[str, ...] = ()
    remarks: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    moments: tuple[TimelineEvent, ...] = ()
    jitter: tuple[Jitter, ...] = ()
    setting: Mapping[str, str] = field(default_factory=dict)
    seen: Observation | None = None
    series: str = ""
    interval: float | None = None
    """Seconds between two requests of a probe; None if unknown."""
    resolution: float | None = None
    """The resolution of outage measurements in seconds; None if unknown."""
    felt: float | None = None
    """The longest outage of API requests in seconds, whether or not a limit applies."""
    excused: int = 0
    """The number of acknowledged writes that were allowed to be lost, because they are newer than a restored backup."""
    possible: bool = True
    """False if the drill was refused because its prerequisites are not met; a suite skips it."""

    @property
    def recovery(self) -> float | None:
        """Seconds from the fault until the cluster was back in its steady state; None if it never was."""
        fault, steady = first_time(self.moments, EventKind.FAULT), first_time(self.moments, EventKind.STEADY_AGAIN)
        return None if fault is None or steady is None else steady - fault

    @property
    def outage(self) -> float | None:
        """The longest outage in seconds of the probes that the drill's budget limits; if none, of the API probes.

        Probes from a pod are not included.
        None if nothing was measured; infinite if the outage did not end during the observation.
        """
        felt = [
            measurement.seconds for measurement in self.measured if not all(map(is_from_pod, measurement.limit.probes))
        ]
        return max((math.inf if seconds is None else seconds for seconds in felt), default=self.felt)
