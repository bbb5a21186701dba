"""Batches, host order, and `only_with_changes` phases."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.engine.batching import batch_size, split_into_batches
from kbootstrap.engine.graph import TaskId, task_graph
from kbootstrap.engine.plan import Plan, Task, make_plan, move_hosts_last
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Change
from tests.support.waits import waits_of

CHANGE = Change("some change", "true", "fingerprint")


def task(host: str, kind: str, phase: str = "workers") -> Task:
    """`kind`: idle (does not serve), settled (serves, and stays as it is) or changing."""
    return Task(phase, host, () if kind == "settled" else (CHANGE,), serving=kind != "idle")


def names(groups: Sequence[Sequence[Task]]) -> list[list[str]]:
    return [[task.host for task in group] for group in groups]


MIXED = [task("a", "changing"), task("b", "idle"), task("c", "settled"), task("d", "changing"), task("e", "changing")]


@pytest.mark.parametrize(
    ("serial", "groups"),
    [
        (None, [["b"], ["c"], ["a"], ["d"], ["e"]]),
        (1, [["b"], ["c"], ["a"], ["d"], ["e"]]),
        (2, [["b"], ["c"], ["a", "d"], ["e"]]),
        (9, [["b"], ["c"], ["a", "d", "e"]]),
        ("40%", [["b"], ["c"], ["a", "d"], ["e"]]),
        ("39%", [["b"], ["c"], ["a"], ["d"], ["e"]]),
        ("100%", [["b"], ["c"], ["a", "d", "e"]]),
    ],
)
def test_a_rolling_phase(serial: int | str | None, groups: list[list[str]]) -> None:
    """Idle hosts start first, unchanged hosts are checked, and then the rest change in batches."""
    assert names(split_into_batches(Phase(phase="workers", rolling=True, serial=serial), MIXED)) == groups


def test_joining_hosts_can_go_last() -> None:
    phase = Phase(phase="workers", rolling=True, new_hosts="last")
    assert names(split_into_batches(phase, MIXED)) == [["c"], ["a"], ["d"], ["e"], ["b"]]


def test_a_non_rolling_phase_runs_at_once_or_by_serial() -> None:
    assert names(split_into_batches(Phase(phase="workers"), MIXED)) == [["a", "b", "c", "d", "e"]]
    assert names(split_into_batches(Phase(phase="workers", serial=2), MIXED)) == [["a", "b"], ["c", "d"], ["e"]]


def test_a_percentage_is_of_all_hosts_of_the_phase() -> None:
    """Finished hosts count too, so a second run is as fast as the first."""
    half = [task(host, "settled") for host in "abcd"] + [task(host, "changing") for host in "efgh"]
    phase = Phase(phase="workers", rolling=True, serial="50%")
    assert names(split_into_batches(phase, half)) == [["a", "b", "c", "d"], ["e", "f", "g", "h"]]


kinds = st.lists(st.sampled_from(["idle", "settled", "changing"]), max_size=12)
serials = st.one_of(st.none(), st.integers(1, 5), st.sampled_from(["1%", "20%", "50%", "100%"]))


@given(kinds, serials, st.booleans())
def test_batches_cover_every_host_once_within_the_limit(
    wanted: list[str], serial: int | str | None, rolling: bool
) -> None:
    tasks = [task(f"h{number}", kind) for number, kind in enumerate(wanted)]
    groups = split_into_batches(Phase(phase="workers", rolling=rolling, serial=serial), tasks)
    assert sorted(host for group in names(groups) for host in group) == sorted(task.host for task in tasks)
    assert all(groups)
    if rolling:
        assert all(
            sum(each.serving and bool(each.changes) for each in group) <= batch_size(serial or 1, len(tasks))
            for group in groups
        )


@given(kinds)
def test_each_batch_waits_for_the_one_before(wanted: list[str]) -> None:
    tasks = tuple(task(f"h{number}", kind) for number, kind in enumerate(wanted))
    phase = Phase(phase="workers", rolling=True)
    waits = waits_of(Plan(Playbook(name="some", phases=(phase,)), tasks))
    before: set[TaskId] = set()
    for group in split_into_batches(phase, tasks):
        assert all(waits[TaskId("workers", each.host)] == before for each in group)
        before = {TaskId("workers", each.host) for each in group}


def test_the_leader_goes_last_in_its_phase_only() -> None:
    phases = (Phase(phase="etcd", rolling=True), Phase(phase="workers", rolling=True))
    tasks = tuple(task(host, "changing", phase.phase) for phase in phases for host in "abc")
    plan = move_hosts_last(Plan(Playbook(name="some", phases=phases), tasks), {"etcd": ["a"]})
    assert [(each.phase, each.host) for each in plan.tasks] == [
        *(("etcd", host) for host in "bca"),
        *(("workers", host) for host in "abc"),
    ]
    assert plan.hosts(phases[0]) == ("b", "c", "a")


def test_the_leader_goes_last_among_serving_hosts_only() -> None:
    phase = Phase(phase="etcd", rolling=True)
    tasks = (task("a", "changing", "etcd"), task("b", "idle", "etcd"), task("c", "changing", "etcd"))
    plan = move_hosts_last(Plan(Playbook(name="some", phases=(phase,)), tasks), {"etcd": ["a"]})
    assert names(split_into_batches(phase, plan.tasks)) == [["b"], ["c"], ["a"]]


@given(st.permutations(list("abcde")), st.sets(st.sampled_from(list("abcde"))))
def test_other_hosts_keep_their_order(hosts: list[str], last: set[str]) -> None:
    tasks = tuple(task(host, "changing", "etcd") for host in hosts)
    plan = move_hosts_last(Plan(Playbook(name="some", phases=(Phase(phase="etcd"),)), tasks), {"etcd": last})
    found = [each.host for each in plan.tasks]
    assert found == [*(host for host in hosts if host not in last), *(host for host in hosts if host in last)]


@pytest.mark.parametrize(
    ("serving", "disrupting", "felt"), [(True, True, True), (True, False, False), (False, True, False)]
)
def test_which_tasks_are_disruptive(serving: bool, disrupting: bool, felt: bool) -> None:
    changes = (CHANGE, Change("restart", "true", "fingerprint", disrupts=disrupting))
    assert Task("workers", "a", changes, serving=serving).disrupts == felt


WITH_OPTIONAL_PHASE = Playbook(
    name="some",
    phases=(
        Phase(phase="one"),
        Phase(phase="backup", only_with_changes=True),
        Phase(phase="count", only_with_changes=True),
        Phase(phase="work"),
    ),
)


def plan_of(*due: str) -> dict[str, int]:
    """Return each phase's changes, given these pending ones, all on one host."""
    steps = {phase.phase: [Command(phase.phase, "true", unless=phase.phase)] for phase in WITH_OPTIONAL_PHASE.phases}
    seen = Facts({Succeeds(name): name not in due for name in steps})
    plan = make_plan(WITH_OPTIONAL_PHASE, {"a": steps}, {"a": seen})
    return {task.phase: len(task.changes) for task in plan.tasks}


@pytest.mark.parametrize("due", [(), ("backup",), ("backup", "count")])
def test_an_optional_phase_is_skipped_without_other_changes(due: Sequence[str]) -> None:
    assert plan_of(*due) == {"one": 0, "backup": 0, "count": 0, "work": 0}


@pytest.mark.parametrize("more", ["one", "work"])
def test_an_optional_phase_runs_with_other_changes(more: str) -> None:
    assert plan_of("backup", more) == {"one": 0, "backup": 1, "count": 0, "work": 0, more: 1}


def test_an_optional_phase_runs_if_another_host_has_changes() -> None:
    steps = {phase.phase: [Command(phase.phase, "true", unless=phase.phase)] for phase in WITH_OPTIONAL_PHASE.phases}
    done: dict[Fact[Any], object] = {Succeeds(name): True for name in steps}
    facts = {"a": Facts({**done, Succeeds("backup"): False}), "b": Facts({**done, Succeeds("work"): False})}
    plan = make_plan(WITH_OPTIONAL_PHASE, {"a": steps, "b": steps}, facts)
    assert [(task.phase, task.host) for task in plan.tasks if task.changes] == [("backup", "a"), ("work", "b")]


def test_dependencies_grow_linearly_with_hosts() -> None:
    phases = (Phase(phase="one"), Phase(phase="two"), Phase(phase="three", rolling=True, serial="50%"))

    def waits(hosts: int) -> int:
        tasks = [task(f"h{number}", "changing", phase.phase) for phase in phases for number in range(hosts)]
        return sum(map(len, task_graph(Plan(Playbook(name="some", phases=phases), tuple(tasks))).values()))

    assert waits(200) <= 2 * waits(100)
