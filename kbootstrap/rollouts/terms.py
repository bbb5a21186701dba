"""The terms of a run's trials, and the verdict on a smoke test under them."""

import threading
from collections.abc import Collection, Iterable, MutableMapping, Sequence
from dataclasses import dataclass, field

from kbootstrap.errors import CheckFailed
from kbootstrap.events import Note, Sink
from kbootstrap.grouping import named
from kbootstrap.health.advice import MAX_EVIDENCE
from kbootstrap.model.reference.transitions import effect_of
from kbootstrap.model.values.on_change import Reach
from kbootstrap.smoke.api import Tester
from kbootstrap.smoke.results import Result


def _with_reach(keys: Iterable[str], *reaches: Reach) -> list[str]:
    return [key for key in keys if effect_of(key.split(".")).reach in reaches]


def moves_network(keys: Iterable[str]) -> bool:
    """Whether a change of these keys may break the pods' network until it is complete. The final test decides."""
    return bool(_with_reach(keys, Reach.ALL_NODES))


class SmokeTestFailed(CheckFailed):
    """Items of the smoke test that worked before a change keep failing."""

    code = "smoke-test-failed"

    def __init__(self, failures: Sequence[Result], host: str | None, when: str) -> None:
        first, *others = self.items = tuple(dict.fromkeys(result.item for result in failures))

        def line(result: Result) -> str:
            labels = ("" if host else result.host, result.item.failure if others else "")
            return ": ".join(filter(None, (*labels, result.evidence[:MAX_EVIDENCE])))

        message = f"{when}{first.failure}{', and more fails' if others else ''}"
        super().__init__(message, host=host, output="\n".join(map(line, failures)))


@dataclass(frozen=True, slots=True)
class Terms:
    """What all trials of a run share."""

    tester: Tester
    emit: Sink
    memory: MutableMapping[str, str]
    targets: Collection[str]
    """The hosts that the run may change."""
    keys: Sequence[str] = ()
    """The inventory's keys that the run changes."""
    is_rotating: bool = False
    switches_ca: bool = False
    """Whether certificates get a CA that the daemons trust only after their restart. The final test decides."""
    only_warns: bool = False
    """See `Run.only_warns`."""
    proven_nodes: set[str] = field(default_factory=set)
    """The nodes that passed the test at the start of this run, which is then the baseline of their pods."""
    _warned: set[object] = field(default_factory=set)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def scale(self) -> float:
        return self.tester.cluster.settings.timeouts.scale

    @property
    def moves_network(self) -> bool:
        return moves_network(self.keys)

    @property
    def obstacle_to_rollback(self) -> str:
        """Why no host may be rolled back in this run; empty if one may."""
        if keys := _with_reach(self.keys, Reach.ALL_NODES, Reach.ALL_APISERVERS):
            return f"all hosts must agree on {named(keys)}"
        return "a rotation is unfinished" if self.is_rotating else ""

    def judge(
        self, results: Sequence[Result], expected: Collection[str], host: str | None, when: str = "after the change, "
    ) -> None:
        """Raise SmokeTestFailed if an `expected` item fails. Warn once of each other item that does not work."""
        failures = [result for result in results if result.fails and result.item in expected]
        if failures and not self.only_warns:
            raise SmokeTestFailed(failures, host, when)
        for result in results:
            if result.fails:
                before = "" if result.item in expected else ", which did not work before either"
                self.warn(result.item, f"{result.item.failure}{before}: {result.evidence[:MAX_EVIDENCE]}", result.host)
            elif not result.works:
                text = f"unknown whether {result.item.success}: {result.evidence[:MAX_EVIDENCE]}"
                self.warn(result.item, text, result.host)

    def warn(self, subject: object, text: str, host: str = "") -> None:
        """Emit a warning of the smoke test, unless the run has had one about this subject."""
        with self._lock:
            is_new = subject not in self._warned
            self._warned.add(subject)
        if is_new:
            self.emit(Note(f"smoke test: {text}", host or None, "warning"))
