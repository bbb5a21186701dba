"""When a restarted unit counts as up, and when its node's status is fresh."""

from contextlib import nullcontext
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.system.unit_runs import UnitRuns
from kbootstrap.rollouts import restarts
from kbootstrap.rollouts.restarts import RestartedUnits

START = 1_800_000_000
UNIT = "kubelet.service"


@pytest.fixture
def world(monkeypatch):
    """`exits` has the seconds at which the unit exits, and systemd restarts it. It has a job until `queued`."""
    world = SimpleNamespace(now=0.0, exits=(), active="active", queued=0)

    def read(_host, facts):
        past = [second for second in world.exits if second <= world.now]
        started = datetime.fromtimestamp(START + max(past, default=0), UTC)
        state = "inactive\nJob=7" if world.now < world.queued else f"{world.active}\nJob="
        shown = f"ActiveState={state}\nUnitFileState=enabled\nNRestarts={len(past)}"
        output = f"{START + int(world.now)}\n{shown}\nExecMainStartTimestamp={started:%a %F %T} UTC\n"
        return {fact: fact.value(output.encode()) if isinstance(fact, UnitRuns) else {} for fact in facts}

    monkeypatch.setattr(restarts, "read_facts", read)
    monkeypatch.setattr("time.monotonic", lambda: world.now)
    monkeypatch.setattr("time.sleep", lambda seconds: setattr(world, "now", world.now + seconds))
    world.units = RestartedUnits(
        SimpleNamespace(name="w1", scale=1, run=lambda _: SimpleNamespace(text="log")), (UNIT,)
    )
    return world


@pytest.mark.parametrize(
    ("exits", "fails", "seconds"),
    [
        pytest.param((), False, 3, id="stays up"),
        pytest.param((2,), False, 17, id="exits once"),
        pytest.param((1, 2, 3), False, 18, id="waits for a peer"),
        pytest.param(range(2, 999, 2), True, 12, id="crash loop"),
        pytest.param(range(2, 999, 12), True, 26, id="slow crash loop"),
    ],
)
def test_a_unit_must_stay_up(world, exits, fails, seconds):
    world.exits = exits
    with pytest.raises(CheckFailed, match="keeps exiting") if fails else nullcontext():
        world.units.wait(3)
    assert world.now == seconds


def test_a_unit_that_has_ended_fails_at_once(world):
    world.active = "failed"
    with pytest.raises(CheckFailed, match="has exited"):
        world.units.wait(3)
    assert world.now == 0


def test_a_unit_that_is_still_starting_is_waited_for_but_does_not_fail(world):
    world.active = "activating"
    world.units.wait(3)
    assert world.now == 20


@pytest.mark.parametrize(("queued", "seconds"), [(5, 5), (999, 60)])
def test_a_unit_between_its_stop_and_its_start_has_not_exited(world, queued, seconds):
    world.queued = queued
    with pytest.raises(CheckFailed, match="has not started") if queued > seconds else nullcontext():
        world.units.wait(3)
    assert world.now == seconds


def test_a_status_from_before_the_restart_does_not_count(world):
    def read(_fact):
        heartbeat = datetime.fromtimestamp(START + (7 if world.now >= 7 else -1), UTC)
        return SimpleNamespace(nodes={"w1": SimpleNamespace(heartbeat=heartbeat, is_ready=True)})

    world.units.wait()
    world.units.wait_for_node_status(SimpleNamespace(read=read))
    assert world.now == 7
