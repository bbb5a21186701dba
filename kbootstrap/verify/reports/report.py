"""The results of `verify`: one outcome per test and subject (a host, the cluster or the live checks)."""

from dataclasses import dataclass
from enum import StrEnum
from operator import attrgetter

from kbootstrap.errors import KbootstrapError
from kbootstrap.formats import to_value
from kbootstrap.grouping import grouped
from kbootstrap.masking.text import mask

CLUSTER = "cluster"
"""The subject of the cluster-wide tests."""

LIVE = "live"
"""The subject of the checks that run test pods."""

USER = "user"
"""The prefix of the user's own suites, which distinguishes them from the built-in ones: `user-files`."""


class OutcomeStatus(StrEnum):
    """The result of a test. Only `failed` means that the cluster is not as expected, or could not be checked."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class Reason:
    """A readable reason why a test failed or was skipped, without tracebacks or secrets."""

    message: str
    expected: str | None = None
    found: str | None = None
    command: str | None = None
    output: str | None = None
    hint: str | None = None

    @classmethod
    def of(cls, error: KbootstrapError) -> Reason:
        """Create the reason for a test failure from an expected error, omitting the host, which the outcome names."""
        return cls(error.message, command=error.command, output=error.output, hint=error.hint)

    def masked(self) -> Reason:
        """Return a copy in which all that may be a secret is masked."""
        values = (self.expected, self.found, self.command, self.output, self.hint)
        return Reason(mask(self.message), *(value and mask(value) for value in values))

    @property
    def details(self) -> tuple[tuple[str, str], ...]:
        """The (label, text) pairs shown below the message: expected, found, command, output and next, where set."""
        named = {
            "expected": self.expected,
            "found": self.found,
            "command": self.command,
            "output": self.output,
            "next": self.hint,
        }
        return tuple((name, value) for name, value in named.items() if value is not None)


@dataclass(frozen=True, slots=True)
class CaseOutcome:
    """The result of one test on one subject: a host's name, `cluster` or `live`."""

    subject: str
    suite: str
    test: str
    """The stable, machine-readable name: `test_unit[etcd.service]`."""
    title: str
    """The human-readable title: `The daemon is running: etcd`."""
    verdict: OutcomeStatus
    seconds: float
    finding: Reason | None = None


@dataclass(frozen=True, slots=True)
class Report:
    """The results of a whole verification. `left_out` explains what was not checked, and why."""

    cluster: str
    outcomes: tuple[CaseOutcome, ...]
    seconds: float
    left_out: tuple[str, ...] = ()

    @property
    def ok(self) -> bool:
        """Whether at least one test has an outcome and none failed."""
        return bool(self.outcomes) and not self.failures

    @property
    def failures(self) -> tuple[CaseOutcome, ...]:
        return tuple(outcome for outcome in self.outcomes if outcome.verdict is OutcomeStatus.FAILED)

    @property
    def by_subject(self) -> dict[str, list[CaseOutcome]]:
        """The outcomes grouped by subject (a host's name, `cluster` or `live`), in order of appearance."""
        return grouped(self.outcomes, attrgetter("subject"))

    @property
    def passed(self) -> int:
        """The number of tests that passed."""
        return self.count(OutcomeStatus.PASSED)

    def count(self, verdict: OutcomeStatus) -> int:
        return sum(outcome.verdict is verdict for outcome in self.outcomes)

    def as_json(self) -> dict[str, object]:
        """The machine-readable report; its keys are a stable interface."""
        return {
            "kind": "kbootstrap-verification/v1",
            "cluster": self.cluster,
            "ok": self.ok,
            "seconds": round(self.seconds, 3),
            "counts": {str(verdict): self.count(verdict) for verdict in OutcomeStatus},
            "left_out": list(self.left_out),
            "outcomes": to_value(self.outcomes),
        }


def failed(subject: str, suite: str, title: str, finding: Reason) -> CaseOutcome:
    """A failed outcome for something that could not be tested at all."""
    return CaseOutcome(subject, suite, f"test_{suite}", title, OutcomeStatus.FAILED, 0.0, finding)
