"""An injected fault is always undone."""

import re
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Fault
from kbootstrap.drills.power import heartbeats
from kbootstrap.drills.power.power import Power
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run import injection, steady
from kbootstrap.drills.run.arm import UNDO_SCRIPT
from kbootstrap.drills.run.injection import inject_and_undo
from kbootstrap.drills.run.state import DrillState
from kbootstrap.drills.run.steady import ClusterHealth
from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.shell import Script
from tests.support.drills.stage import HEAL as HEALING
from tests.support.drills.stage import Stage, drill, status

STRIKE = Script("systemctl kill --signal=KILL x.service")
UNDO = Script("systemctl start x.service")


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the cluster steady at once, without waits."""
    monkeypatch.setattr(steady, "check_health", lambda *_: ClusterHealth(status(), ()))
    monkeypatch.setattr(injection, "wait_until_no_failures", lambda *_: [])
    monkeypatch.setattr(injection, "QUIET_SECONDS", 0.0)
    monkeypatch.setattr(injection, "AWAIT_PAUSE", 0.0)
    monkeypatch.setattr(heartbeats, "SILENT_SECONDS", 0.2)


def fault(**overrides: object) -> Fault:
    return Fault("kill x on cp2", ("cp2",), {"cp2": STRIKE}, {"cp2": UNDO}, **{"seconds": 0.0, **overrides})  # type: ignore[arg-type]


def run_fault(stage: Stage, one: Fault, *awaits: Condition) -> DrillState:
    state = stage.state(drill(lambda _ctx: one))
    inject_and_undo(stage.ctx, state, one, awaits)
    return state


def good() -> Stage:
    stage = Stage()
    stage.arms("cp2")
    stage.hosts["cp2"].expect(f"set -eu\n{STRIKE}\n")
    return stage


def kinds(stage: Stage) -> list[EventKind]:
    return [moment.kind for moment in stage.timeline.moments()]


def test_order_is_arm_inject_undo() -> None:
    stage = good()
    state = run_fault(stage, fault())
    assert stage.did("cp2") == ["armed", STRIKE, "healed"]
    assert kinds(stage) == [EventKind.ARMED, EventKind.FAULT, EventKind.RECOVER, EventKind.STEADY_AGAIN]
    assert (state.problems, state.interrupted) == ([], False)
    assert [host for host in stage.hosts if host != "cp2" and stage.hosts[host].ran] == []


def test_no_fault_is_injected_if_arming_fails() -> None:
    stage = Stage()
    stage.hosts["cp2"].expect(HEALING)
    stage.hosts["cp2"].expect(re.compile("(?s)set -eu.*systemd-run.*"), exit_code=1, stderr="no systemd")
    state = run_fault(stage, fault())
    assert STRIKE not in stage.did("cp2")
    assert stage.did("cp2")[-1] == "healed"
    assert "cannot schedule the automatic undo" in state.problems[0]
    assert EventKind.FAULT not in kinds(stage)


def test_a_failed_injection_is_undone() -> None:
    stage = Stage()
    stage.arms("cp2")
    stage.hosts["cp2"].expect(f"set -eu\n{STRIKE}\n", exit_code=5, stderr="Unit x.service not loaded.")
    state = run_fault(stage, fault())
    assert stage.did("cp2") == ["armed", STRIKE, "healed"]
    assert "Unit x.service not loaded." in state.problems[0]


def test_an_interrupt_undoes_the_fault_and_is_reported() -> None:
    stage = good()

    def interrupted(_ctx: DrillContext) -> str | None:
        raise KeyboardInterrupt

    state = run_fault(stage, fault(), Condition("x", 1.0, interrupted))
    assert stage.did("cp2") == ["armed", STRIKE, "healed"]
    assert state.interrupted
    assert state.problems == ["the drill was interrupted, and its fault was undone"]
    assert kinds(stage)[-1] is EventKind.STEADY_AGAIN


def test_an_interrupt_during_the_undo_is_deferred() -> None:
    stage = good()

    def recover(_ctx: DrillContext) -> None:
        signal.raise_signal(signal.SIGINT)

    state = run_fault(stage, fault(recover=recover))
    assert stage.did("cp2") == ["armed", STRIKE, "healed"]
    assert state.interrupted
    assert kinds(stage)[-2:] == [EventKind.STEADY_AGAIN, EventKind.NOTE]


def test_an_error_during_observation_is_reported_and_the_fault_undone() -> None:
    stage = good()

    def lost(_ctx: DrillContext) -> str | None:
        raise Unreachable("the connection was lost", host="cp3")

    state = run_fault(stage, fault(), Condition("x", 1.0, lost))
    assert stage.did("cp2")[-1] == "healed"
    assert state.problems == ["cp3: the connection was lost"]


def test_an_internal_error_does_not_prevent_the_undo() -> None:
    stage = good()

    def broken(_ctx: DrillContext) -> str | None:
        raise KeyError("items")

    state = run_fault(stage, fault(), Condition("x", 1.0, broken))
    assert stage.did("cp2")[-1] == "healed"
    assert state.problems == ["internal error in kbootstrap: KeyError: 'items'"]
    assert kinds(stage)[-1] is EventKind.STEADY_AGAIN


def test_a_failed_recovery_check_is_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    def lost(*_: object) -> ClusterHealth:
        raise Unreachable("the connection was lost", host="cp3")

    monkeypatch.setattr(steady, "check_health", lost)
    stage = good()
    state = stage.state(drill(lambda _ctx: fault(), recovery_timeout=0.0))
    inject_and_undo(stage.ctx, state, fault(), ())
    assert state.problems == ["cp3: the connection was lost"]


def test_an_undo_that_ran_too_early_is_a_problem() -> None:
    stage = Stage()
    stage.hosts["cp2"].expect(UNDO_SCRIPT, "undone-by-itself\n")
    stage.arms("cp2")
    stage.hosts["cp2"].expect(f"set -eu\n{STRIKE}\n")
    state = run_fault(stage, fault())
    assert state.problems == ["the undo on cp2 ran automatically before the drill ended"]


def test_recover_runs_first_and_its_failure_does_not_prevent_the_undo() -> None:
    stage = good()
    done: list[str] = []

    def recover(_ctx: DrillContext) -> None:
        done.extend(stage.did("cp2"))
        raise CommandFailed("the backup cannot be read")

    state = run_fault(stage, fault(recover=recover))
    assert done == ["armed", STRIKE]
    assert stage.did("cp2")[-1] == "healed"
    assert state.problems == ["the backup cannot be read"]


def test_a_host_that_cannot_be_healed_is_named() -> None:
    stage = Stage()
    stage.hosts["cp2"].expect(UNDO_SCRIPT, exit_code=1, stderr="the other members do not answer")
    stage.arms("cp2")
    stage.hosts["cp2"].expect(f"set -eu\n{STRIKE}\n")
    state = run_fault(stage, fault())
    assert state.problems == [
        "cp2: could not undo the fault\nthe other members do not answer\n"
        "on the host: sh -x /var/lib/kbootstrap/drill/undo.sh",
    ]


def test_a_cluster_that_does_not_become_steady(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steady, "check_health", lambda *_: ClusterHealth(status(), ("cp2: the node is not Ready",)))
    stage = good()
    state = stage.state(drill(lambda _ctx: fault(), recovery_timeout=0.0))
    inject_and_undo(stage.ctx, state, fault(), ())
    assert state.problems == ["no recovery within 0 s of undoing the fault", "cp2: the node is not Ready"]
    assert EventKind.STEADY_AGAIN not in kinds(stage)


def test_awaited_conditions_are_recorded_or_time_out() -> None:
    stage = good()
    looks = iter([None, "it leads on cp3"])
    state = run_fault(
        stage,
        fault(),
        Condition("another leads", 60.0, lambda _: next(looks), EventKind.LEADER),
        Condition("never", 0.0, lambda _: None),
    )
    assert set(state.met_at) == {"another leads"}
    texts = [moment.text for moment in stage.timeline.moments()]
    assert "it leads on cp3" in texts
    assert any(text.endswith(": never") for text in texts)


def test_before_runs_after_arming() -> None:
    stage = good()
    seen: list[list[str]] = []
    run_fault(stage, fault(before=lambda _ctx: seen.append(stage.did("cp2"))))
    assert seen == [["armed"]]
    assert stage.did("cp2") == ["armed", "armed", STRIKE, "healed"]


def test_preparation_time_does_not_shorten_the_undo_timer() -> None:
    stage = good()
    run_fault(stage, fault(before=lambda _ctx: None, before_seconds=50.0))
    armed = [re.search(r"--on-active=(\d+)s", command) for command in stage.hosts["cp2"].commands[:2]]
    assert [found and found.group(1) for found in armed] == ["80", "30"]


def test_slow_preparation_aborts_the_drill() -> None:
    stage = good()
    state = run_fault(stage, fault(before=lambda _ctx: None, before_seconds=0.0))
    assert stage.did("cp2") == ["armed", "healed"]
    assert "preparing the fault took" in state.problems[0]


def test_failed_preparation_prevents_the_fault() -> None:
    stage = good()

    def fails(_ctx: DrillContext) -> None:
        raise CommandFailed("no other apiserver is ready")

    state = run_fault(stage, fault(before=fails))
    assert stage.did("cp2") == ["armed", "healed"]
    assert state.problems == ["no other apiserver is ready"]


class Switch(Power):
    """A power control that records its calls."""

    def __init__(self) -> None:
        super().__init__({}, {})
        object.__setattr__(self, "log", [])

    log: list[str]

    def turn_off(self, hosts: object) -> None:
        self.log.append(f"off {hosts}")

    def turn_on(self, hosts: object) -> None:
        self.log.append(f"on {hosts}")

    @contextmanager
    def with_watchdog(self, hosts: object, seconds: float, log: object) -> Iterator[None]:
        self.log.append("watched")
        yield
        self.log.append("unwatched")


@pytest.fixture
def switch(monkeypatch: pytest.MonkeyPatch) -> Switch:
    return Switch()


def power_cut(stage: Stage, look: Callable[[DrillContext], str | None] = lambda _: "") -> DrillState:
    stage.hosts["w1"].expect(heartbeats.SCRIPT, "alive\nalive\n")
    one = Fault("power off w1", ("w1",), seconds=0.0)
    state = stage.state(replace(drill(lambda _ctx: one), cuts_power=True))
    inject_and_undo(stage.ctx, state, one, (Condition("x", 1.0, look),))
    return state


def test_power_is_restored_and_the_host_is_locked_again(switch: Switch) -> None:
    stage = Stage(power=switch)
    stage.hosts["w1"].expect(re.compile("(?s)umask 022.*flock.*"), "held\n")
    dark: list[frozenset[str]] = []

    def look(ctx: DrillContext) -> str:
        dark.append(ctx.powered_off)
        return ""

    state = power_cut(stage, look)
    assert switch.log == ["watched", "off ('w1',)", "on ('w1',)", "unwatched"]
    assert (dark, stage.ctx.powered_off) == ([frozenset({"w1"})], frozenset())
    assert stage.hosts["w1"].reconnections == 1
    assert len(stage.hosts["w1"].held) == 1
    assert state.problems == []


def test_the_fault_is_timed_from_the_last_heartbeat(switch: Switch, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage(power=switch)
    stage.hosts["w1"].expect(re.compile("(?s)umask 022.*flock.*"), "held\n")
    ended: list[float] = []

    def slow(_hosts: object) -> None:
        time.sleep(0.3)
        ended.append(time.monotonic())

    object.__setattr__(switch, "turn_off", slow)
    power_cut(stage)
    fault = stage.timeline.first(EventKind.FAULT)
    assert fault is not None
    assert fault < ended[0] - 0.2


def test_power_is_restored_after_an_interrupt(switch: Switch) -> None:
    stage = Stage(power=switch)
    stage.hosts["w1"].expect(re.compile("(?s)umask 022.*flock.*"), "held\n")

    def interrupted(_ctx: DrillContext) -> str | None:
        raise KeyboardInterrupt

    assert power_cut(stage, interrupted).interrupted
    assert switch.log == ["watched", "off ('w1',)", "on ('w1',)", "unwatched"]
