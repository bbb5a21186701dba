"""The hooks around a host's turn, and turns that a run left unfinished."""

import threading
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import CommandFailed
from kbootstrap.guards import turns
from kbootstrap.guards.context import GuardContext
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.hooks import Hooks
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Result
from tests.support.fakes import FakeConnection
from tests.support.local_host import LocalConnection, shell
from tests.support.rollouts import ctx

RESTART = (Change("restart", "restart", "restart", disrupts=True),)


class Host(LocalConnection):
    def run(self, command: str, **_options: Any) -> Result:
        return shell(command)


@pytest.fixture(autouse=True)
def marker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(turns, "STATE_DIR", tmp_path)
    monkeypatch.setattr(turns, "UNFINISHED", tmp_path / "unfinished")
    return tmp_path / "unfinished"


def with_hooks(**hooks: object) -> Cluster:
    cluster = ctx(3, 2)
    return replace(cluster, settings=cluster.settings.model_copy(update={"hooks": Hooks.model_validate(hooks)}))


def take_turn(cluster: Cluster, stop: threading.Event, work: str = "echo work >>log") -> None:
    guard = GuardContext(cluster, cluster.host("w1"), {"w1": Host("w1")}, "r1", lambda _event: None)
    with turns.turn(guard, "reboot", stop):
        shell(work).require()


@pytest.mark.parametrize("where", ["host", "control-machine"])
def test_hooks_surround_the_work(where: str, marker: Path) -> None:
    before = [{"run": 'echo "$KBOOTSTRAP_COMMAND $KBOOTSTRAP_HOST $KBOOTSTRAP_ROLES" >>log', "where": where}]
    take_turn(
        with_hooks(before_host=before, after_host=[{"run": "echo after >>log", "where": where}]), threading.Event()
    )
    assert Path("log").read_text() == "reboot w1 worker\nwork\nafter\n"
    assert not marker.exists()


@pytest.mark.parametrize("where", ["host", "control-machine"])
def test_a_failing_line_of_a_hook_stops_the_run(where: str) -> None:
    stop = threading.Event()
    with pytest.raises(CommandFailed, match=r"w1: hooks.before_host\[0\] failed: .* exit code 1") as caught:
        take_turn(with_hooks(before_host=[{"run": "echo why >&2\nfalse\ntrue", "where": where}]), stop)
    assert (caught.value.output, stop.is_set(), Path("log").exists()) == ("why", True, False)


def test_a_local_hook_is_killed_at_its_deadline(marker: Path) -> None:
    hook = {"run": "(sleep 1.3; touch late) & wait", "where": "control-machine", "timeout_seconds": 1}
    with pytest.raises(CommandFailed, match="did not finish within 1 s"):
        take_turn(with_hooks(after_host=[hook]), threading.Event())
    time.sleep(0.5)
    assert marker.exists() and not Path("late").exists()


def test_a_host_that_failed_is_not_announced_as_serving(marker: Path) -> None:
    with pytest.raises(CommandFailed):
        take_turn(with_hooks(after_host=[{"run": "touch after"}]), threading.Event(), work="false")
    assert marker.exists() and not Path("after").exists()


def test_which_commands_have_turns() -> None:
    commands, hooked = ("up", "patch", "upgrade", "reboot", "playbook"), with_hooks(after_host=[{"run": "true"}])
    assert [one for one in commands if turns.takes_turns(hooked, one)] == ["patch", "upgrade", "reboot"]
    assert [one for one in commands if turns.takes_turns(with_hooks(), one)] == ["patch"]


@pytest.mark.parametrize("playbook", ["upgrade", "downgrade"])
@pytest.mark.parametrize(("drains", "phase"), [(True, "control-plane-nodes"), (False, "apiservers")])
def test_a_host_has_one_turn(playbook: str, drains: bool, phase: str) -> None:
    book = builtin_playbook(playbook)
    changing = {"apiservers", *(("controllers", "control-plane-nodes") if drains else ())}
    phases = (one.phase for one in book.phases if one.hosts == "control-plane")
    plan = Plan(book, tuple(Task(one, "cp1", RESTART if one in changing else (), serving=True) for one in phases))
    assert [task.phase for task in plan.tasks if turns.is_turn(plan, task)] == [phase]


@pytest.mark.parametrize(("left", "title"), [((), "finish the interrupted work on the host"), (RESTART, "restart")])
def test_an_unfinished_turn_is_repeated_first(left: tuple[Change, ...], title: str, marker: Path) -> None:
    hosts = {name: FakeConnection(name) for name in ("w1", "w2", "w3")}
    for name, host in hosts.items():
        host.expect(f"[ -e {marker} ]", exit_code=int(name != "w2"))
    changes = {"w1": RESTART, "w2": left, "w3": ()}
    plan = Plan(builtin_playbook("reboot"), tuple(Task("workers", *one, serving=True) for one in changes.items()))
    tasks = turns.with_unfinished_turns(plan, hosts).tasks
    assert [(task.host, *(change.title for change in task.changes)) for task in tasks] == [
        ("w2", title),
        ("w1", "restart"),
        ("w3",),
    ]
