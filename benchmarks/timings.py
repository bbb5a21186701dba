"""The times of named tasks over several rounds, and their table."""

import resource
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median

Run = tuple[float, float | None]
"""The wall-clock time of a run, and its CPU time on the control machine."""


@dataclass(slots=True)
class Timings:
    """One column of a table: the runs of each task."""

    title: str
    log: Callable[[str], None]
    runs: dict[str, list[Run]] = field(default_factory=lambda: defaultdict(list))

    @contextmanager
    def timing(self, task: str) -> Iterator[None]:
        """Time the block, with the CPU time of the child processes that end in it."""
        began, used = time.monotonic(), _cpu_seconds()
        yield
        self.add(task, time.monotonic() - began, _cpu_seconds() - used)

    def add(self, task: str, seconds: float, cpu_seconds: float | None = None) -> None:
        self.runs[task].append((seconds, cpu_seconds))
        self.log(f"{self.title}, {task}: {_cell(self.runs[task][-1:])}")


def table_rows(columns: Sequence[Timings]) -> Iterator[Sequence[str]]:
    """Yield the header, and the medians of each task."""
    yield "task", *(f"{column.title} (CPU)" for column in columns)
    for task in columns[0].runs:
        yield task, *(_cell(column.runs[task]) for column in columns)


def _cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _cell(runs: Sequence[Run]) -> str:
    cpu = [used for _, used in runs if used is not None]
    return f"{median(seconds for seconds, _ in runs):.1f} s" + (f" ({median(cpu):.1f} s)" if cpu else "")
