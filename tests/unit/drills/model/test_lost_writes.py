"""The seconds of writes that a restore has lost."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from kbootstrap.drills.model.drill import Evidence
from kbootstrap.drills.model.lost_writes import loses_at_most
from kbootstrap.drills.results.result import EventKind, Measurement, TimelineEvent
from kbootstrap.probes.ledger import ReadBack
from kbootstrap.probes.spec import Probe, object_name
from tests.support.drills.stage import observation, track

MOMENTS = (TimelineEvent(100.0, EventKind.FAULT, ""), TimelineEvent(101.0, EventKind.RECOVER, ""))
WRITES = track("etcd-write", [*range(100), 140, 141], seconds=0.0)
"""One write a second until the fault, whose serial number is its time, and two after the restore."""


def evidence(*lost: Iterable[int]) -> Evidence:
    """Return the evidence of a restore after which each member lacks the writes with these serial numbers."""
    readings = tuple(ReadBack("etcd", 102, 0, 0, tuple(object_name(WRITES.name, n) for n in one)) for one in lost)
    return Evidence(MOMENTS, observation(WRITES, ledgers=readings), durable_until=40.0)


def measure(course: Evidence) -> Measurement:
    rule = loses_at_most(60)
    return rule.measure(rule.limit, course)


@pytest.mark.parametrize(("first", "seconds", "within"), [(100, 0, True), (88, 12, True), (39, 61, False)])
def test_the_loss_lasts_from_the_first_lost_write_until_the_fault(first: int, seconds: int, within: bool) -> None:
    found = measure(evidence((), range(first, 100)))
    assert (found.seconds, found.within) == (seconds, within)
    assert found.detail == f"{seconds} writes, at 1 acknowledged writes a second"


@pytest.mark.parametrize(
    ("course", "reason"),
    [
        (evidence(range(100)), "none of the probes' writes"),
        (evidence((90, 98, 99)), "not the last ones"),
        (evidence((99, 100)), "not the last ones"),
        (evidence(), "could not be read back"),
        (replace(evidence(()), durable_until=None), "no backup was restored"),
    ],
)
def test_a_loss_of_unknown_extent_is_not_within_the_budget(course: Evidence, reason: str) -> None:
    found = measure(course)
    assert found.seconds is None
    assert reason in found.detail


@pytest.mark.parametrize(("throttled", "limit", "rate"), [(True, 5, 5), (False, 5, 50), (False, 1, 1)])
def test_a_constant_load_slows_down_only_when_all_probes_idle(throttled: bool, limit: int, rate: int) -> None:
    assert Probe("etcd-write", (), "/", rate=50, throttled=throttled).interval(0, limit) == 1 / rate
