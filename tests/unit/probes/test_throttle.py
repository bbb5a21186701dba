"""The prober follows its rate limit, and backs off while the server is slow."""

import time
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from kbootstrap.probes.process import probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.reports.summary import resolution, spacing
from kbootstrap.probes.samples import Samples, read_samples, sample_lines
from kbootstrap.probes.spec import Probe, Spec
from kbootstrap.probes.throttle import BACKOFF_SECONDS, IDLE_RATE, MIN_RATE, Throttle, next_slot
from tests.support.drills.stage import track
from tests.support.probes.server import Reaction, Server, answer, serving


def test_a_backoff_lasts_from_the_last_slow_response() -> None:
    throttle = Throttle(50)
    assert throttle.rate(0) == 50
    throttle.back_off(10)
    throttle.back_off(12)
    assert [throttle.rate(at + BACKOFF_SECONDS) for at in (11, 12)] == [MIN_RATE, 50]


def test_a_backoff_never_raises_the_rate() -> None:
    throttle = Throttle(2)
    throttle.back_off(0)
    assert throttle.rate(1) == 2


def test_saturation_slows_only_expensive_requests_and_only_for_a_while() -> None:
    throttle = Throttle(50)
    throttle.relieve(10)
    assert throttle.rate(11) == IDLE_RATE
    assert throttle.rate(11, expensive=False) == throttle.rate(10 + BACKOFF_SECONDS) == 50


def test_probes_stay_spread_out_when_the_interval_changes() -> None:
    slots = [next_slot(1 + phase * 0.02, 0.2, phase) for phase in (0.25, 0.5, 0.75)]
    assert slots == pytest.approx([1.05, 1.1, 1.15])


def test_no_slot_is_skipped_or_repeated() -> None:
    slots = [0.3 / 15]
    for _ in range(100_000):
        slots.append(next_slot(slots[-1], 1 / 15, 0.3))
    assert {round((later - earlier) * 15, 6) for earlier, later in pairwise(slots)} == {1}


def test_the_resolution_is_that_of_the_least_frequent_probe_or_of_a_backoff() -> None:
    tracks = [track(name, [number / rate for number in range(20 * rate)]) for name, rate in (("a", 50), ("b", 10))]
    assert resolution(Samples(tracks), 8.0) == 0.1
    assert resolution(Samples(tracks, limits=[(0, 5), (2, 50)]), 8.0) == 0.125
    assert resolution(Samples(tracks, limits=[(0, 5), (2, 50), (9, 5), (14, 50)]), 8.0) == 0.25
    assert resolution(Samples([]), 8.0) is None


def test_limits_are_stored_with_the_samples() -> None:
    samples = Samples([], limits=[(0.5, 5.0), (2.5, 10.0)])
    assert read_samples((), sample_lines(samples)) == samples


def spec(server: Server, limit: float) -> Spec:
    return Spec("", server.credentials, (Probe("get", (server.target,), "/", secure=False),), timeout=2.0, limit=limit)


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.mark.slow
def test_probes_reach_every_server_behind_a_round_robin_proxy(tmp_path: Path) -> None:
    names = ("a", "b", "c")
    with serving(tmp_path, plain=True) as server:
        probes = tuple(Probe(name, (server.target,), f"/{name}", secure=False) for name in names)
        with probing(replace(spec(server, 20), probes=probes), Recording(names)):
            wait_for(lambda: len(server.requests) >= 150)
    assert len({(one.path, one.connection % 3) for one in server.requests}) == 9


@pytest.mark.slow
def test_the_prober_follows_a_new_limit(tmp_path: Path) -> None:
    recording = Recording(("get",))
    with serving(tmp_path, plain=True) as server, probing(spec(server, 2), recording):
        wait_for(lambda: len(server.requests) >= 2)
        recording.set_limit(5)
        wait_for(lambda: len(server.requests) >= 12)
    samples = recording.samples()
    assert [limit for _, limit in samples.limits][:2] == [2, 5]  # a busy machine lowers it again
    assert spacing(samples.tracks[0].began) == pytest.approx(0.2, abs=0.08)


@pytest.mark.slow
@pytest.mark.parametrize("reaction", [Reaction(answer(), after=0.3), Reaction(after=3)], ids=["slow", "hanging"])
def test_requests_do_not_pile_up_on_a_slow_server(tmp_path: Path, reaction: Reaction) -> None:
    recording = Recording(("get",))
    with serving(tmp_path, lambda _: reaction, plain=True) as server, probing(spec(server, 50), recording):
        time.sleep(3)
    assert [limit for _, limit in recording.samples().limits][:2] == [50, MIN_RATE]  # a busy machine lowers it further
    assert len(server.requests) < 75  # 150 without a backoff


@pytest.mark.slow
@pytest.mark.parametrize(("keep_resolution", "lowest"), [(False, IDLE_RATE), (True, MIN_RATE)])
def test_only_a_drill_keeps_its_rate_on_saturated_hosts(tmp_path: Path, keep_resolution: bool, lowest: float) -> None:
    recording = Recording(("get",))
    with serving(tmp_path, lambda _: Reaction(answer(), after=1.1), plain=True) as server:
        wanted = replace(spec(server, MIN_RATE), timeout=30.0, keep_resolution=keep_resolution)
        with probing(wanted, recording):
            wait_for(lambda: recording.samples().tracks[0].requests >= 8)
    assert recording.samples().lowest_limit(0) == lowest
