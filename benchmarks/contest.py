"""Compare candidates in interleaved rounds, so that other load on the machine affects all of them alike."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from statistics import median

from benchmarks.cpu import machine_cpu_seconds


def nothing() -> None:
    """Do nothing: the default for `prepare`."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """One implementation of the task. `run` is timed; `prepare`, before each round, is not. Both may raise."""

    name: str
    run: Callable[[], object]
    prepare: Callable[[], object] = nothing


@dataclass(frozen=True, slots=True)
class Comparison:
    """A task and its implementations. The first candidate is the subject, which ratios compare with the others."""

    name: str
    title: str
    candidates: tuple[Candidate, ...]


@dataclass(frozen=True, slots=True)
class Spread:
    """The median, minimum and maximum of several measurements."""

    median: float
    least: float
    greatest: float

    @classmethod
    def of(cls, values: list[float]) -> Spread:
        return cls(median(values), min(values), max(values))


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a comparison: seconds per run for each candidate, one value per round."""

    contest: Comparison
    seconds: Mapping[str, list[float]]
    cpu_seconds: Mapping[str, list[float]]
    """Of the whole machine, and so of all hosts, with their daemons."""

    @property
    def subject(self) -> str:
        """The name of the candidate that is compared with the others."""
        return self.contest.candidates[0].name

    def spread(self, candidate: str) -> Spread:
        """The duration of a candidate, in seconds."""
        return Spread.of(self.seconds[candidate])

    def ratio(self, other: str) -> Spread:
        """The subject's time divided by another candidate's in the same round, which cancels out shared slowdowns."""
        pairs = zip(self.seconds[self.subject], self.seconds[other], strict=True)
        return Spread.of([ours / theirs for ours, theirs in pairs])


def measure(contest: Comparison, rounds: int, log: Callable[[str], None]) -> Outcome:
    """Run every candidate once per round, in the same order: A B A B."""
    seconds: dict[str, list[float]] = {candidate.name: [] for candidate in contest.candidates}
    cpu_seconds: dict[str, list[float]] = {name: [] for name in seconds}
    for number in range(1, rounds + 1):
        for candidate in contest.candidates:
            candidate.prepare()
            used = machine_cpu_seconds()
            began = time.perf_counter()
            candidate.run()
            took = time.perf_counter() - began
            cpu_seconds[candidate.name].append(machine_cpu_seconds() - used)
            seconds[candidate.name].append(took)
            log(f"{contest.name}, round {number} of {rounds}: {candidate.name} {took:.3f} s")
    return Outcome(contest, seconds, cpu_seconds)
