"""The recording of a probe run: the requests and, on the same clock, the phases that kbootstrap ran meanwhile."""

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.events import Event, PhaseFinished, PhaseStarted, Sink
from kbootstrap.probes.ledger import ReadBack
from kbootstrap.probes.samples import Samples, Track, read_samples, relayed_tracks
from kbootstrap.probes.throttle import MIN_RATE, pod_limit


@dataclass(frozen=True, slots=True)
class Span:
    """The time during which a phase of an operation ran on a host. `error` is set if the phase failed."""

    phase: str
    host: str
    began: float
    ended: float
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Annotation:
    """An event to mark on the time axis, such as a fault."""

    at: float
    text: str


@dataclass(frozen=True, slots=True)
class ProberStats:
    """Statistics about the prober process itself, which show whether its measurements can be trusted.

    `cpu`: the share of a core it used. `late`: the longest delay before a request was sent, in seconds. `unsent`: the
    number of requests skipped because the prober stalled. `problem`: why the measurement is incomplete, if it is.
    """

    cpu: float = 0.0
    late: float = 0.0
    unsent: int = 0
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Observation:
    """The record of a probe run. Times are CLOCK_MONOTONIC seconds; `started` is the wall-clock time of `began`."""

    started: datetime
    began: float
    ended: float
    samples: Samples = field(default_factory=lambda: Samples([]))
    spans: tuple[Span, ...] = ()
    marks: tuple[Annotation, ...] = ()
    account: ProberStats = ProberStats()
    ledgers: tuple[ReadBack, ...] = ()
    """The result of reading the acknowledged writes back, for each source."""
    replicas_wanted: int = 0
    """The minimum number of application replicas that must always be ready."""
    unclear: str = ""
    """Why failures may be caused by load on the hosts or on this machine; empty otherwise."""
    budgets: Mapping[str, float] = field(default_factory=dict)
    """The longest outage that the inventory allows each probe of a URL, in seconds."""


@dataclass(slots=True)
class Recording:
    """The thread-safe collector of a running probe run's samples, phases and annotations."""

    probes: tuple[str, ...]
    replicas_wanted: int = 0
    """The minimum number of application replicas that must always be ready."""
    locations: str = ""
    """A description of the other locations from which requests are sent."""
    ledgers: tuple[ReadBack, ...] = ()
    """The results of reading the writes back; set when that is done."""
    account: ProberStats = ProberStats()
    unclear: str = ""
    limit: float = MIN_RATE
    """Requests per second that each probe may send outside a backoff."""
    file: Path | None = None
    started: datetime = field(default_factory=lambda: datetime.now(UTC))
    began: float = field(default_factory=time.monotonic)
    from_pods: list[Recording] = field(default_factory=list)
    """The recordings of the probers that send from a pod, one after another."""
    budgets: Mapping[str, float] = field(default_factory=dict)
    _spans: list[Span] = field(default_factory=list)
    _running: dict[tuple[str, str], float] = field(default_factory=dict)
    _marks: list[Annotation] = field(default_factory=list)
    _samples: Samples | None = None
    _ended: float | None = None
    _send_limit: Callable[[float], None] | None = None
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def watch(self, emit: Sink) -> Sink:
        """Return a sink that records the start and end of phases and forwards every event."""

        def sink(event: Event) -> None:
            now = time.monotonic()
            with self._lock:
                match event:
                    case PhaseStarted(phase, host):
                        self._running[(phase, host)] = now
                    case PhaseFinished(phase, host, seconds, _, error):
                        began = self._running.pop((phase, host), now - seconds)
                        self._spans.append(Span(phase, host, began, now, error))
            emit(event)

        return sink

    def mark(self, text: str) -> None:
        """Add an annotation to the report's time axis, at the current time."""
        with self._lock:
            self._marks.append(Annotation(time.monotonic(), text))

    def samples(self) -> Samples:
        """Return the samples up to half a second ago, or all of them once the prober has exited."""
        if self._samples is not None:
            return self._samples
        if self.file is None:
            return read_samples(self.probes, ())
        with self.file.open(encoding="utf-8") as lines:
            return read_samples(self.probes, lines)

    def pod_tracks(self) -> list[Track]:
        """Return the requests from pods so far, which `samples` does not include."""
        return relayed_tracks(
            (recording.samples() for recording in self.from_pods), self.began, self._ended or time.monotonic()
        )

    def begin(self, file: Path, limit: float, send_limit: Callable[[float], None]) -> None:
        """Record that the prober has started, sends up to `limit` requests a second per probe, and writes to `file`."""
        self.file, self.started, self.began = file, datetime.now(UTC), time.monotonic()
        self.limit, self._send_limit = limit, send_limit

    def set_limit(self, limit: float) -> None:
        """Let each probe send up to `limit` requests a second from now on."""
        self.limit = limit
        if self._send_limit is not None:
            self._send_limit(limit)
        for running in self.from_pods[-1:]:
            running.set_limit(pod_limit(limit))

    def stop(self) -> None:
        """Record that no more requests are sent. Those in flight are still awaited."""
        self._ended = time.monotonic()

    def finish(self, account: ProberStats) -> None:
        """Record that the prober has exited, and load its samples."""
        self.account = account
        self._samples = self.samples()

    def observation(self) -> Observation:
        """Return the observation so far. Running phases are treated as ending now."""
        now = self._ended or time.monotonic()
        with self._lock:
            running = [Span(phase, host, since, now) for (phase, host), since in self._running.items()]
            spans = sorted([*self._spans, *running], key=lambda span: span.began)
            marks = tuple(self._marks)
        samples = self.samples()
        return Observation(
            self.started,
            self.began,
            now,
            replace(samples, tracks=[*samples.tracks, *self.pod_tracks()]),
            tuple(spans),
            marks,
            self.account,
            self.ledgers,
            self.replicas_wanted,
            self.unclear,
            self.budgets,
        )
