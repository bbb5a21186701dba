"""Measurement of outages, stalls and lost writes."""

import math
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.drills.model.drill import Evidence, Rule
from kbootstrap.drills.model.measure import (
    READS,
    WRITES,
    backend_outage,
    describe_losses,
    failed_since,
    last_outage_end,
    longest_outage,
    longest_stall,
    longest_wait,
    met_within,
    no_broken_connections,
    no_failures,
    outage,
    recovers_within,
    summarize_watch,
)
from kbootstrap.drills.results.result import EventKind, Measurement, TimelineEvent
from kbootstrap.probes.ledger import ReadBack
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.samples import Retry, Samples, Track
from kbootstrap.probes.spec import object_name
from tests.support.drills.stage import observation, track

FAULT = 4.0
GRID = [number / 50 for number in range(500)]


def course(seen: Observation, **reached: float) -> Evidence:
    moments = (
        TimelineEvent(FAULT, EventKind.FAULT, "kill"),
        TimelineEvent(6.0, EventKind.RECOVER, "undo"),
        TimelineEvent(9.0, EventKind.STEADY_AGAIN, "healthy"),
    )
    return Evidence(moments, seen, reached)


def measured(rule: Rule, seen: Observation, **reached: float) -> Measurement:
    return rule.measure(rule.limit, course(seen, **reached))


def with_gap(began: float, ended: float, name: str = "api-new") -> Track:
    """Requests fail from `began` and succeed again at `ended`."""
    return track(name, [at for at in GRID if not began <= at < ended], [at for at in GRID if began <= at < ended])


def test_no_failures_mean_no_outage() -> None:
    found = measured(outage("reads", 1, *READS), observation(track("api-new", GRID)))
    assert found.within
    assert found.seconds is not None
    assert found.seconds < 0.1
    assert measured(no_failures(*READS), observation(track("api-new", GRID))).seconds == 0


def test_an_outage_lasts_from_the_first_failure_to_the_next_success() -> None:
    found = measured(outage("reads", 1, *READS), observation(with_gap(4.2, 5.0)))
    assert found.seconds is not None
    assert abs(found.seconds - 0.8) < 0.03
    assert "refused" in found.detail


def test_the_longest_outage_of_the_selected_probes_counts() -> None:
    seen = observation(with_gap(4.2, 5.0), with_gap(4.2, 6.0, "api-kept"), with_gap(4.2, 9.0, "application"))
    found = measured(outage("reads", 1, *READS), seen)
    assert not found.within
    assert found.detail.startswith("api-kept")


def test_failures_before_the_fault_are_ignored() -> None:
    assert measured(no_failures(*READS), observation(with_gap(1.0, 2.0))).within


def test_hanging_requests_count_as_an_outage() -> None:
    hung = track("api-new", [at for at in GRID if not 4.2 <= at < 7.0])
    found = measured(outage("reads", 1, *READS), observation(hung))
    assert not found.within
    assert measured(no_failures(*READS), observation(hung)).within


@pytest.mark.parametrize(
    ("name", "other_stalls", "failed", "within"),
    [
        ("write-kept.w1", False, False, True),
        ("write-kept.w1", True, False, False),
        ("write-kept.w1", False, True, False),
        ("etcd-write", False, False, False),
    ],
    ids=["one apiserver stalls", "all stall", "requests fail", "etcd stalls"],
)
def test_a_stall_of_one_backend_ends_with_any_response(name, other_stalls, failed, within) -> None:
    good, bad = [at for at in GRID if not 4.2 <= at < 7.0], [at for at in GRID if 4.2 <= at < 7.0]
    seen = observation(track(name, good, bad if failed else []), track("write-new", good if other_stalls else GRID))
    assert measured(backend_outage("writes", 2, *WRITES), seen).within == within


def test_a_stall_without_failures_is_called_slow() -> None:
    seen = observation(track("api-new", [at for at in GRID if not 4.2 <= at < 7.0]))
    assert measured(outage("reads", 2, *READS), seen).detail == "api-new: slow responses, but none failed"
    assert measured(outage("reads", 5, *READS), seen).detail == "api-new: none failed"


def test_the_time_until_the_next_request_is_due_is_no_outage() -> None:
    seldom = track("api-new", [number / 5 for number in range(50)], seconds=0.03)
    assert longest_stall(seldom, FAULT, 9.9) == pytest.approx(0.03)
    slow = track("api-new", [number / 5 for number in range(25)], seconds=0.03)
    slow.began.append(5.0)
    slow.seconds.append(0.5)
    assert longest_stall(slow, FAULT, 5.5) == pytest.approx(0.5)


def test_a_backoff_is_no_outage() -> None:
    times = [number / 50 for number in range(400)] + [8 + number / 5 for number in range(10)]
    seen = observation(track("api-new", times), ended=9.81)
    assert measured(outage("reads", 1, *READS), seen).seconds == pytest.approx(0.18)
    seen.samples.limits += [(0.0, 50.0), (8.0, 5.0)]
    assert measured(outage("reads", 1, *READS), seen).seconds == pytest.approx(0.01)


def test_one_failed_request_is_too_many_where_none_may_fail() -> None:
    assert not measured(no_failures(*READS), observation(with_gap(4.2, 4.21))).within


def test_an_outage_that_does_not_end() -> None:
    found = measured(outage("reads", 1, *READS), observation(with_gap(4.2, 11)))
    assert (found.seconds, found.within) == (None, False)
    assert found.detail.endswith("; it did not end")


def test_requests_aborted_by_the_end_of_the_observation_are_not_an_endless_outage() -> None:
    found = measured(outage("reads", 1, *READS), observation(with_gap(9.8, 11)))
    assert found.seconds is not None
    assert found.seconds <= 0.25


def test_no_requests_mean_no_measurement() -> None:
    found = measured(outage("reads", 1, *READS), observation(track("write-new", [1.0])))
    assert (found.seconds, found.detail) == (None, "no request was sent")


def test_the_longest_outage_is_measured_without_a_limit() -> None:
    moments = (TimelineEvent(4.0, EventKind.FAULT, "x"),)
    assert longest_outage(Evidence(moments, observation(track("application", [1.0])))) is None
    found = longest_outage(Evidence(moments, observation(with_gap(4.2, 5.2))))
    assert found is not None
    assert 0.9 < found < 1.1
    assert longest_outage(Evidence(moments, observation(with_gap(4.2, 11)))) == math.inf


def test_time_until_an_awaited_condition() -> None:
    seen = observation(track("api-new", GRID))
    assert measured(met_within("lead", 2), seen, lead=5.5).seconds == 1.5
    late = measured(met_within("late", 2), seen)
    assert (late.within, late.detail) == (False, "")


def test_recovery_time() -> None:
    assert measured(recovers_within("healthy", 60), observation(track("api-new", GRID))).seconds == 3.0


@pytest.mark.parametrize(
    ("cuts", "moves", "broke"),
    [
        ([], [], ""),
        ([(3.9, "silent")], [Retry(1, 3.9, 0.05, "reset")], ""),
        ([(4.5, "silent")], [], "1 broke; first, 0.50 s after the fault, the watch: silent"),
        ([(4.5, "silent")], [Retry(1, 4.1, 0.1, "reset")], "2 broke; first, 0.20 s after the fault, api-kept: reset"),
        ([], [Retry(1, 3.9, 0.2, "reset")], "1 broke; first, 0.10 s after the fault, api-kept: reset"),
    ],
)
def test_broken_connections(cuts: list[tuple[float, str]], moves: list[Retry], broke: str) -> None:
    seen = observation(track("api-kept", GRID), track("application", GRID))
    seen.samples.interruptions, seen.samples.tracks[0].retries = cuts, moves
    seen.samples.tracks[1].retries = [Retry(1, 5.0, 0.1, "of no concern")]
    found = measured(no_broken_connections("open connections go on"), seen)
    assert (found.within, found.detail) == (not broke, broke)


def test_first_success_after_the_last_failure() -> None:
    seen = observation(with_gap(4.2, 5.0), with_gap(4.2, 6.0, "write-new"))
    at = last_outage_end(seen, FAULT, ("api-new", "write-new"))
    assert at is not None
    assert abs(at - 6.0) < 0.03
    assert last_outage_end(seen, 7.0, ("api-new",)) is None


def test_failures_since_a_given_time() -> None:
    assert failed_since([with_gap(4.2, 4.3)], 5.0) == []
    assert failed_since([with_gap(4.2, 4.3)], 11.0) == ["api-new: no response to any request"]
    assert failed_since([with_gap(4.2, 4.3)], 4.0) == ["api-new: 5 requests failed; first: refused"]


def test_lost_writes_are_reported_unless_newer_than_the_backup() -> None:
    lost = ("write-new-0000001", "write-new-0000400")
    seen = observation(
        track("write-new", GRID), ledgers=(ReadBack("the API", 500, 0, 0, lost), ReadBack("etcd on cp2", 500, 0, 0))
    )
    assert describe_losses(seen) == [f"2 acknowledged writes are not in the API, such as {', '.join(lost)}"]
    assert describe_losses(seen, durable_until=5.0) == [
        "1 acknowledged writes are not in the API, such as write-new-0000001"
    ]
    assert describe_losses(seen, durable_until=0.0) == []


def test_outages_from_every_location_count() -> None:
    seen = observation(track("api-new", GRID), replace(with_gap(5.0, 7.0), name="api-new.w1"))
    (rule,) = (outage("reads", 1, *READS),)
    measured = rule.measure(rule.limit, Evidence((TimelineEvent(FAULT, EventKind.FAULT, "x"),), seen))
    assert not measured.within
    assert measured.detail.startswith("api-new.w1: ")
    assert last_outage_end(seen, FAULT, READS) is not None


def test_the_watch_need_not_report_etcd_keys() -> None:
    seen = watching(track("write-new", [1.0]), track("etcd-write", [1.0]), seen={"write-new-0000000": 1.5})
    found = summarize_watch(seen)
    assert found is not None
    assert found.missing == ()


def test_an_unreadable_source_is_a_problem() -> None:
    seen = observation(ledgers=(ReadBack("etcd on cp2", 500, 0, 0, problem="no route"),))
    assert describe_losses(seen, durable_until=0.0) == [
        "the acknowledged writes could not be read back from etcd on cp2: no route"
    ]


def watching(*tracks: Track, seen: dict[str, float], cuts: list[tuple[float, str]] | None = None) -> Observation:
    made = observation(*tracks)
    return replace(made, samples=Samples(made.samples.tracks, seen=seen, interruptions=cuts or []))


def test_the_watch_summary_has_the_write_count_and_delay() -> None:
    names = {object_name("write-new", serial): at + 0.02 for serial, at in enumerate(GRID)}
    late = {**names, object_name("write-new", 200): GRID[200] + 1.51}
    found = summarize_watch(
        watching(track("write-new", GRID), track("api-new", GRID), seen=late, cuts=[(4.1, "silent")])
    )
    assert found is not None
    assert (found.missing, round(found.max_delay, 2), found.events) == ((), 1.5, 500)
    assert "1.50 s after" in found.description
    assert "1 interruption (silent)" in found.description


def test_writes_missed_by_the_watch_are_reported_unless_they_may_be_lost() -> None:
    names = {object_name("write-new", serial): at for serial, at in enumerate(GRID) if serial != 300}
    seen = watching(track("write-new", GRID), seen=names)
    assert [
        one.missing if one else None
        for one in (summarize_watch(seen), summarize_watch(seen, 5.0), summarize_watch(seen, 7.0))
    ] == [
        ("write-new-0000300",),
        (),
        ("write-new-0000300",),
    ]
    assert summarize_watch(observation(track("write-new", GRID))) is None


@given(st.lists(st.floats(0, 10), unique=True, max_size=50), st.floats(0, 10))
def test_a_stall_is_between_zero_and_the_observation_time(good: list[float], since: float) -> None:
    found = longest_stall(track("api-new", good, seconds=0.0), since, 10.0)
    assert 0 <= found <= 10.0 - since + 1e-9


@given(st.lists(st.booleans(), min_size=1, max_size=200))
def test_the_measured_outage_covers_every_gap(good: list[bool]) -> None:
    """In any order of failures, the measured outage is at least as long as every run of failures."""
    times = [FAULT + number / 50 for number in range(len(good))]
    one = track(
        "api-new",
        [at for at, succeeded in zip(times, good, strict=True) if succeeded],
        [at for at, succeeded in zip(times, good, strict=True) if not succeeded],
    )
    found = measured(outage("reads", 1, *READS), observation(one, ended=times[-1] + 0.02))
    runs = [len(run) for run in "".join("." if succeeded else "x" for succeeded in good).split(".") if run]
    assert found.seconds is not None
    assert found.seconds >= max(runs, default=0) / 50 - 1e-6


@pytest.mark.parametrize(("answered", "waited"), [(True, 3.5), (False, 5.0)], ids=["late", "never"])
def test_an_in_flight_request_counts_from_the_fault(*, answered: bool, waited: float) -> None:
    hung = track("api-kept", [3.0] if answered else [], [] if answered else [4.0], waited + (1.0 if answered else 0.0))
    found = measured(longest_wait("one", 4, "api-kept"), observation(hung, track("api-kept.w1", GRID)))
    assert found.seconds == pytest.approx(waited)
    assert (found.within, found.detail) == (answered, "api-kept")
    assert not found.limit.probes, "history would take it for an outage"


def test_later_requests_do_not_count_toward_the_longest_wait() -> None:
    late = track("api-kept", [*GRID[:300], FAULT + 4.005], seconds=0.01)
    late.seconds[late.began.index(FAULT + 4.005)] = 5.0
    found = measured(longest_wait("one", 4, "api-kept"), observation(late))
    assert found.seconds is not None
    assert found.seconds < 0.1


def test_the_longest_wait_is_unknown_without_requests() -> None:
    assert not measured(longest_wait("one", 4, "api-kept"), observation(track("api-new", GRID))).within
