"""Baseline latency and rate selection before a fault."""

import time
from collections.abc import Callable

import pytest

from kbootstrap.probes import pace
from kbootstrap.probes.pace import (
    Jitter,
    describe_overload,
    find_slow_probe,
    jitter,
    ramp_up,
    typical_latency,
    wait_until_fast,
)
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.samples import Samples, Track
from tests.support.cost import Clock
from tests.support.drills.stage import track


def answered(*seconds: float) -> Recording:
    """Requests that were answered at the time 0."""
    recording, made = Recording(("api-new",)), Track("api-new")
    for one in seconds:
        made.began.append(-one)
        made.seconds.append(one)
        made.serials.append(0)
    recording._samples = Samples([made])
    return recording


@pytest.mark.parametrize(
    ("latencies", "window", "deadline", "waited", "is_slow"),
    [([0.01] * 200 + [0.9], 4, 30, 0, False), ([0.9] * 10, 1, 30, 1.5, False), ([0.9] * 10, 20, 1, 1, True)],
)
def test_a_cluster_is_waited_for_only_while_it_is_slow(monkeypatch, latencies, window, deadline, waited, is_slow):
    monkeypatch.setattr(pace, "time", clock := Clock())
    assert bool(wait_until_fast(answered(*latencies), window, deadline)) == is_slow
    assert clock.now == waited


def test_jitter_covers_the_time_before_the_fault() -> None:
    (found,) = jitter([track("api-new", [number / 50 for number in range(500)])], 0.0, 4.0)
    assert found.longest == 0.01
    assert jitter([track("api-new", [5.0])], 0.0, 4.0) == ()
    assert jitter([track("api-new", [1.0])], 2.0, 4.0) == ()


def ramped(
    monkeypatch: pytest.MonkeyPatch, latency: Callable[[float], float], ceiling: float = 50, needed: float = 0
) -> list[float]:
    """The limits that are set, in order, for a cluster whose response time depends on the rate."""
    limits: list[float] = []
    recording = Recording(("api-new",), _send_limit=limits.append)

    def samples(_: Recording) -> Samples:
        found = track("api-new", [time.monotonic()] * 10, seconds=latency(recording.limit))
        return Samples([found], limits=[(0.0, recording.limit)])

    monkeypatch.setattr(Recording, "samples", samples)
    monkeypatch.setattr(pace, "STEP_SECONDS", 0.0)
    ramp_up(recording, ceiling, needed)
    assert bool(recording.unclear) == (recording.limit == pace.IDLE_RATE)
    return limits


@pytest.mark.parametrize(
    ("capacity", "ceiling", "limits"),
    [
        (1000, 50, [5, 10, 20, 40, 50]),
        (1000, 15, [5, 10, 15]),
        (1000, 5, []),
        (60, 50, [5, 10, 20, 40, 10]),
        (30, 1000, [5, 10, 20, 5]),
        (12, 50, [5, 10, 5]),
    ],
)
def test_the_rate_rises_until_requests_queue_and_leaves_headroom(
    monkeypatch: pytest.MonkeyPatch, capacity: float, ceiling: float, limits: list[float]
) -> None:
    assert ramped(monkeypatch, lambda rate: 0.01 / (1 - rate / capacity), ceiling) == limits
    assert max(limits, default=0) < capacity


def test_a_distant_cluster_is_not_taken_for_a_busy_one(monkeypatch: pytest.MonkeyPatch) -> None:
    assert ramped(monkeypatch, lambda _: 0.15)[-1] == 50


def test_the_rate_never_rises_on_a_slow_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pace, "BASELINE_TIMEOUT", 0.05)
    limits = ramped(monkeypatch, lambda _: 0.4)
    assert (set(limits), limits[-1]) == ({1, 5}, 1)


@pytest.mark.parametrize(("capacity", "rate"), [(25, 10), (12, 5)])
def test_a_needed_rate_is_kept_only_if_it_was_sustained(
    monkeypatch: pytest.MonkeyPatch, capacity: float, rate: float
) -> None:
    assert ramped(monkeypatch, lambda rate: 0.01 / (1 - rate / capacity), needed=10)[-1] == rate


def test_a_slow_start_is_waited_out(monkeypatch: pytest.MonkeyPatch) -> None:
    slow_steps = iter([0.4, 0.4])
    assert ramped(monkeypatch, lambda _: next(slow_steps, 0.01), 10) == [5, 1, 5, 10]


def test_a_rate_with_failures_a_backoff_or_no_responses_is_not_sustained() -> None:
    good = track("api-new", [1.0, 2.0])
    assert typical_latency(Samples([good], limits=[(0, 20)]), 0, 20) == 0.01
    for samples in (
        Samples([good, track("write-new", [1.0], [2.0])]),
        Samples([good], limits=[(0, 20), (1.5, 5)]),
        Samples([track("api-new", [])]),
    ):
        assert typical_latency(samples, 0, 20) == float("inf")


@pytest.mark.parametrize("load", [0.1, 9999.0])
def test_an_overloaded_control_machine_is_named(monkeypatch: pytest.MonkeyPatch, load: float) -> None:
    monkeypatch.setattr("os.getloadavg", lambda: (load, 0, 0))
    assert ("load average of 9999.0" in describe_overload(Jitter("api-new", 0.1, 0.4, 1.0))) == (load > 1)


def test_one_slow_response_in_a_hundred_is_tolerated() -> None:
    calm = Jitter("api-new", 0.004, 0.25, 0.9)
    assert find_slow_probe([calm]) is None
    assert find_slow_probe([calm, Jitter("write-new", 0.1, 0.26, 0.3)]) == Jitter("write-new", 0.1, 0.26, 0.3)
    assert find_slow_probe([]) is None
