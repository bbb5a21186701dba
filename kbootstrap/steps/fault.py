"""A fault of a running host that no file shows, and the steps that repair it."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.steps.unit import Unit


@dataclass(frozen=True, slots=True)
class Repair:
    """A script that runs `before` the step of a unit, once the files of that unit are in order."""

    title: str
    script: str
    before: str


@dataclass(frozen=True, slots=True)
class Fault:
    """State that a daemon set up once and does not restore by itself, such as a route or an nftables table.

    It is repaired by `repair`, if any, and by restarts of the units in `restarts`.
    """

    what: str
    restarts: tuple[str, ...] = ()
    repair: Repair | None = None


def with_repairs(steps: Sequence[Step], faults: Sequence[Fault]) -> Iterator[Step]:
    """The steps of a phase, with the repairs and restarts that belong to its units."""
    for step in steps:
        if not isinstance(step, Unit):
            yield step
            continue
        yield from (_Due(one.what, one.repair) for one in faults if one.repair and one.repair.before == step.name)
        yield replace(step, faults=(*step.faults, *(one.what for one in faults if step.name in one.restarts)))


@dataclass(frozen=True, slots=True)
class _Due:
    reason: str
    repair: Repair

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def diff(self, seen: Facts, touched: Paths) -> Change:
        title, script = self.repair.title, self.repair.script
        return Change(title, script, fingerprint("repair", script), diff=self.reason, disrupts=True)
