"""Guards around changes to a serving host, and checks between hosts."""

import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from kbootstrap.checks.check import Check
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.errors import CheckFailed, CommandFailed, HostsFailed, Unreachable
from kbootstrap.events import Event, PhaseFinished
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from tests.support.fakes import FakeConnection
from tests.support.local_host import LocalConnection

ROLLING = Phase(phase="one", rolling=True)


class World:
    """Hosts whose changes, checks and guards write their names into one log."""

    def __init__(self, directory: Path) -> None:
        self.log = directory / "log"
        self.events: list[Event] = []
        self.refuses: set[str] = set()
        """Guards that fail on entry or exit, e.g. `enter outer-a`."""
        self.check = "true"

    def change(self, host: str, script: str = "true", *, disrupts: bool = True) -> Change:
        return Change(f"do {host}", Script(f"{script}\necho {host} >>{self.log}"), host, disrupts=disrupts)

    def note(self, text: str) -> None:
        with self.log.open("a") as file:
            file.write(f"{text}\n")
        if text in self.refuses:
            raise CheckFailed(f"cannot {text}")

    @contextmanager
    def guard(self, name: str, host: str) -> Iterator[None]:
        self.note(f"enter {name}-{host}")
        try:
            yield
        except (CheckFailed, CommandFailed) as failure:
            self.note(f"{name}-{host} sees {type(failure).__name__}")
            raise
        self.note(f"leave {name}-{host}")

    def guards(self, task: Task) -> Sequence[AbstractContextManager[None]]:
        return [self.guard(name, task.host) for name in ("outer", "inner")]

    def checks(self, task: Task) -> Sequence[Check]:
        return [Check("healthy", f"echo check-{task.host} >>{self.log}; {self.check}", deadline=0.4)]

    def run(self, *tasks: Task, phases: Sequence[Phase] = (ROLLING,)) -> None:
        Runner(
            plan=Plan(Playbook(name="some", phases=tuple(phases)), tasks),
            connections={name: LocalConnection(name) for name in "abc"},
            deliver=lambda _connection, _digests: "",
            checks=self.checks,
            guards=self.guards,
            emit=self.events.append,
        ).run()

    @property
    def made(self) -> list[str]:
        return list(dict.fromkeys(self.log.read_text().splitlines())) if self.log.exists() else []


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


def serving(world: World, host: str, script: str = "true") -> Task:
    return Task("one", host, (world.change(host, script),), serving=True)


AROUND_A = ["enter outer-a", "enter inner-a", "a", "check-a", "leave inner-a", "leave outer-a"]


def test_guards_are_held_around_the_changes_and_the_checks(world: World) -> None:
    world.run(serving(world, "a"))
    assert world.made == AROUND_A


def test_the_next_host_starts_after_the_previous_guards_exit(world: World) -> None:
    world.run(serving(world, "a"), serving(world, "b"))
    assert world.made == [*AROUND_A, *(line.replace("-a", "-b").replace("a", "b", line == "a") for line in AROUND_A)]


@pytest.mark.parametrize(
    "task",
    [
        Task("one", "a", (Change("x", "true", "x", disrupts=True),), serving=False),
        Task("one", "a", (Change("x", "true", "x", disrupts=False),), serving=True),
    ],
)
def test_non_disruptive_tasks_are_not_guarded(world: World, task: Task) -> None:
    world.run(task)
    assert world.made == ["check-a"]


def test_a_host_that_is_only_checked_is_not_guarded(world: World) -> None:
    world.run(Task("one", "b", (), serving=True), serving(world, "a"))
    assert world.made == ["check-b", *AROUND_A]


def test_an_idle_host_without_changes_is_not_checked(world: World) -> None:
    world.run(Task("one", "b", (), serving=False), serving(world, "a"))
    assert world.made == AROUND_A


def test_every_guard_sees_a_failed_change(world: World) -> None:
    with pytest.raises(CommandFailed, match="do a"):
        world.run(serving(world, "a", "false"), serving(world, "b"))
    assert world.made == ["enter outer-a", "enter inner-a", "inner-a sees CommandFailed", "outer-a sees CommandFailed"]


def test_guards_see_a_failed_check(world: World) -> None:
    world.check = "false"
    with pytest.raises(CheckFailed):
        world.run(serving(world, "a"), serving(world, "b"))
    assert world.made == [*AROUND_A[:4], "inner-a sees CheckFailed", "outer-a sees CheckFailed"]


def test_a_guard_that_fails_on_entry_prevents_the_changes(world: World) -> None:
    world.refuses = {"enter inner-a"}
    with pytest.raises(CheckFailed, match="cannot enter inner-a"):
        world.run(serving(world, "a"), serving(world, "b"))
    assert world.made == ["enter outer-a", "enter inner-a", "outer-a sees CheckFailed"]
    [finished] = [event for event in world.events if isinstance(event, PhaseFinished)]
    assert finished.error == "cannot enter inner-a"


def test_a_guard_that_fails_on_exit_stops_the_rollout(world: World) -> None:
    world.refuses = {"leave inner-a"}
    with pytest.raises(CheckFailed, match="cannot leave inner-a"):
        world.run(serving(world, "a"), serving(world, "b"))
    assert world.made == [*AROUND_A[:5], "outer-a sees CheckFailed"]


def test_each_host_of_a_batch_has_its_own_guards(world: World) -> None:
    phase = Phase(phase="one", rolling=True, serial=2)
    with pytest.raises(HostsFailed):
        world.run(*(serving(world, host, "false") for host in "abc"), phases=[phase])
    entered = {line for line in world.made if line.startswith("enter")}
    assert entered == {f"enter {name}-{host}" for name in ("outer", "inner") for host in "ab"}


def test_a_stop_lets_the_guards_exit(world: World) -> None:
    """An interrupt takes effect between two hosts, not between two guards."""
    stop = threading.Event()

    @contextmanager
    def stopping() -> Iterator[None]:
        stop.set()
        yield
        world.note("left")

    runner = Runner(
        plan=Plan(Playbook(name="some", phases=(ROLLING,)), (serving(world, "a"), serving(world, "b"))),
        connections={name: LocalConnection(name) for name in "ab"},
        deliver=lambda _connection, _digests: "",
        checks=lambda _task: [],
        guards=lambda _task: [stopping()],
        emit=world.events.append,
        stop=stop,
    )
    with pytest.raises(KeyboardInterrupt):
        runner.run()
    assert world.made == ["a", "left"]


EVERYTHING = re.compile(".*", re.DOTALL)


@pytest.mark.parametrize(
    ("targets", "connected", "expected"),
    [
        ((), "abc", "a"),
        (("b", "c"), "abc", "b"),
        (("a", "c"), "abc", "a"),
        (("b", "c"), "ac", "c"),
        (("b", "c"), "a", "a"),
    ],
)
def test_a_check_may_run_on_another_host(targets, connected, expected, monkeypatch):
    """It runs on the first connected host, but is still reported for the original one."""
    hosts, asked = {name: LocalConnection(name) for name in connected}, set()
    run_script = LocalConnection.run_script
    monkeypatch.setattr(
        LocalConnection, "run_script", lambda host, *more, **how: asked.add(host.name) or run_script(host, *more, **how)
    )
    runner = Runner(
        plan=Plan(Playbook(name="some", phases=(Phase(phase="one", always=True),)), (Task("one", "a", ()),)),
        connections=hosts,
        deliver=lambda _connection, _digests: "",
        checks=lambda _task: [Check("node-ready", "false", deadline=0.1, run_on=targets)],
        emit=lambda _event: None,
    )
    with pytest.raises(CheckFailed) as caught:
        runner.run()
    assert caught.value.host == "a"
    assert asked == {expected}


def test_a_host_lost_during_a_check_fails(world: World) -> None:
    host = FakeConnection("a")
    host.expect(EVERYTHING, error=Unreachable("the connection was lost", host="a"))
    runner = Runner(
        plan=Plan(Playbook(name="some", phases=(Phase(phase="one"),)), (Task("one", "a", (world.change("a"),)),)),
        connections={"a": host},
        deliver=lambda _connection, _digests: "",
        checks=lambda _task: [],
        emit=lambda _event: None,
    )
    with pytest.raises(Unreachable):
        runner.run()
