"""Timings of a run: each phase's first start, last finish and slowest host."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import phase_label
from kbootstrap.cli.terminal.output import Output
from kbootstrap.events import Event, PhaseFinished, PhaseStarted, Sink
from kbootstrap.table import Column, Table


@dataclass(slots=True)
class _Span:
    began: float
    ended: float = 0.0
    slowest: str = ""
    seconds: float = 0.0
    changes: int = 0
    hosts: int = 0


@dataclass(slots=True)
class Timings:
    """When each phase of a run started and finished, collected from the run's events."""

    _origin: float = field(default_factory=time.monotonic)
    _spans: dict[str, _Span] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def record(self, event: Event) -> None:
        """Update the phase's timing if the event is a phase's start or finish. Thread-safe."""
        now = time.monotonic() - self._origin
        with self._lock:
            match event:
                case PhaseStarted(phase, _):
                    self._spans.setdefault(phase, _Span(now))
                case PhaseFinished():
                    span = self._spans[event.phase]
                    span.ended = now
                    span.changes += event.changes
                    span.hosts += 1
                    if event.seconds >= span.seconds:
                        span.slowest, span.seconds = event.host, event.seconds

    def table(self) -> Table:
        """Return a table with one row per phase, in start order."""
        table = Table(
            "phase",
            Column("from", drop=1, right=True),
            Column("to", right=True),
            Column("hosts", drop=3, right=True),
            Column("changes", drop=2, right=True),
            "slowest host",
        )
        for phase, span in self._spans.items():
            times = f"{span.began:.1f} s", f"{span.ended:.1f} s"
            table.row(
                phase_label(phase), *times, str(span.hosts), str(span.changes), f"{span.slowest} {span.seconds:.1f} s"
            )
        return table


@contextmanager
def timed_progress(
    console: Output, title: str, *, json_lines: bool = False, verbose: bool = False, timings: Timings | None = None
) -> Iterator[tuple[Sink, Timings]]:
    """Show progress like `show_progress`, and record timings. Pass `timings` to add to an earlier recording."""
    timings = timings or Timings()
    with show_progress(console, title, json_lines=json_lines, verbose=verbose) as show:

        def emit(event: Event) -> None:
            timings.record(event)
            show(event)

        yield emit, timings
