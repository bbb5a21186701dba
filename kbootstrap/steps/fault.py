"""Runtime faults of a host that are not visible in its files, and the steps that repair them."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.steps.unit import Unit

_RUN_UP = Advice("{} repairs it", "up")


@dataclass(frozen=True, slots=True)
class Repair:
    """A script that repairs a runtime fault. It runs after the files of the systemd unit `before` are updated, and just
    before the step that starts or restarts that unit.
    """

    title: str
    script: Script
    before: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairableProblem(Problem):
    """Lost or wrong state that a daemon set up once and does not restore itself, such as a route or an nftables table.

    It is repaired by `repair`, if any, and by restarts of the units in `restarts`.
    """

    code: str = "data-path-broken"
    hint: str = _RUN_UP
    restarts: tuple[str, ...] = ()
    repair: Repair | None = None


def with_repairs(steps: Sequence[Step], faults: Sequence[RepairableProblem]) -> Iterator[Step]:
    """Yield `steps` with each fault's repair inserted before its unit, and the affected units marked for restart."""
    for step in steps:
        if not isinstance(step, Unit):
            yield step
            continue
        yield from (_RepairStep(f.message, f.repair) for f in faults if f.repair and f.repair.before == step.name)
        yield replace(step, faults=(*step.faults, *(fault.message for fault in faults if step.name in fault.restarts)))


@dataclass(frozen=True, slots=True)
class _RepairStep:
    reason: str
    repair: Repair

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def diff(self, facts: Facts, touched: Paths) -> Change:
        title, script = self.repair.title, self.repair.script
        return Change(title, script, fingerprint("repair", script), diff=self.reason, disrupts=True)
