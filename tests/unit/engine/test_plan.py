"""Plans: pure, ordered, and aware of what earlier changes of the same plan touch."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

import pytest
from pydantic import ValidationError

from kbootstrap.engine.batching import split_into_batches
from kbootstrap.engine.graph import TaskId
from kbootstrap.engine.plan import Plan, Task, host_steps, make_plan, needed_facts
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.facts.system.units import NO_UNIT, UnitState, UnitStatus
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change
from kbootstrap.steps.unit import Unit
from tests.support.waits import waits_of

CONFIG = PurePosixPath("/etc/thing.conf")
FILE = File(CONFIG, b"wanted\n")
UNIT = Unit("thing.service", (CONFIG,))
RUNNING = UnitStatus(True, "active", "running", "enabled", False, "stamp", "stamp")
LONG_AGO = datetime(2025, 1, 1, tzinfo=UTC)
PRESENT = PathStat("file", 0o644, "root", "root", b"wanted\n")


def playbook(*phases: Phase) -> Playbook:
    return Playbook(name="some", phases=phases)


def facts(file: PathStat, unit: UnitStatus) -> Facts:
    return Facts({PathState(CONFIG): file, UnitState("thing.service", (CONFIG,)): unit})


ONE_PHASE = playbook(Phase(phase="thing", rolling=True))
STEPS = host_steps(ONE_PHASE, lambda _phase: [FILE, UNIT])


def test_a_converged_host_needs_no_change() -> None:
    plan = make_plan(ONE_PHASE, {"a": STEPS}, {"a": facts(PRESENT, RUNNING)})
    assert plan.changes == 0
    assert plan.tasks == (Task("thing", "a", (), serving=True),)


def test_a_changed_input_restarts_its_unit_in_the_same_plan() -> None:
    plan = make_plan(ONE_PHASE, {"a": STEPS}, {"a": facts(ABSENT, RUNNING)})
    assert [change.title for change in plan.tasks[0].changes] == ["write /etc/thing.conf", "restart thing.service"]


def test_disruptive_restarts_are_listed_with_their_hosts() -> None:
    idle = UnitStatus(True, "inactive", "dead", "enabled", False, "stamp", "stamp")
    states = {"a": RUNNING, "b": RUNNING, "c": idle}
    plan = make_plan(
        ONE_PHASE, dict.fromkeys(states, STEPS), {host: facts(ABSENT, unit) for host, unit in states.items()}
    )
    assert plan.restarts == {"restart thing.service": ("a", "b")}


def test_a_unit_that_was_started_with_other_files_restarts_although_no_file_changes() -> None:
    stale = UnitStatus(True, "active", "running", "enabled", False, "old", "new")
    plan = make_plan(ONE_PHASE, {"a": STEPS}, {"a": facts(PRESENT, stale)})
    assert [change.title for change in plan.tasks[0].changes] == ["restart thing.service"]


@pytest.mark.parametrize(
    ("status", "title"),
    [
        (NO_UNIT, "start thing.service"),
        (UnitStatus(True, "failed", "failed", "enabled", False, "stamp", "stamp"), "start thing.service"),
        (UnitStatus(True, "activating", "auto-restart", "enabled", False, "s", "s"), "start thing.service"),
        (UnitStatus(True, "active", "running", "disabled", False, "stamp", "stamp"), "enable thing.service"),
    ],
)
def test_a_stopped_or_disabled_unit_is_changed(status: UnitStatus, title: str) -> None:
    plan = make_plan(ONE_PHASE, {"a": STEPS}, {"a": facts(PRESENT, status)})
    assert [change.title for change in plan.tasks[0].changes] == [title]


def test_a_running_unit_that_clients_reject_is_not_serving() -> None:
    """A rolling phase then starts all of them at once, since none could become healthy alone."""
    expired = Certificate(
        cert_path=PurePosixPath("/etc/thing.crt"),
        key_path=PurePosixPath("/etc/thing.key"),
        ca=(ca := create_ca("ca", "demo", LONG_AGO, 3650)),
        spec=CertificateSpec("thing", server=True),
        days=365,
        renew_before_days=60,
        now=LONG_AGO + timedelta(days=400),
    )
    pem, key = issue_certificate(ca, expired.spec, LONG_AGO, 365)
    seen = Facts({PathState(expired.cert_path): replace(PRESENT, content=pem)})
    seen = seen.merged(Facts({PathState(expired.key_path): replace(PRESENT, content=key)}))
    steps = host_steps(ONE_PHASE, lambda _phase: [expired, UNIT])
    [task] = make_plan(ONE_PHASE, {"a": steps}, {"a": seen.merged(facts(PRESENT, RUNNING))}).tasks
    assert not task.serving
    assert not task.disrupts


def test_all_needed_facts_are_requested() -> None:
    assert needed_facts(STEPS) == [PathState(CONFIG), UnitState("thing.service", (CONFIG,))]


def test_equal_plans_have_equal_fingerprints_and_others_do_not() -> None:
    missing = {"a": facts(ABSENT, RUNNING)}
    one, same = (make_plan(ONE_PHASE, {"a": STEPS}, missing) for _ in range(2))
    other_steps = host_steps(ONE_PHASE, lambda _phase: [File(CONFIG, b"other\n"), UNIT])
    other = make_plan(ONE_PHASE, {"a": other_steps}, missing)
    assert one.fingerprint == same.fingerprint != other.fingerprint


def plan_of(change: Change) -> Plan:
    return Plan(ONE_PHASE, (Task("phase", "a", (change,)),))


def test_the_fingerprint_covers_effects_but_not_titles() -> None:
    fingerprint = plan_of(CHANGE).fingerprint
    assert plan_of(replace(CHANGE, title="reworded")).fingerprint == fingerprint
    assert plan_of(replace(CHANGE, disrupts=True)).fingerprint != fingerprint
    assert plan_of(replace(CHANGE, reboots=True)).fingerprint != fingerprint
    assert plan_of(replace(CHANGE, losses=("delete Namespace shop",))).fingerprint != fingerprint


def test_a_phase_waits_for_all_earlier_phases_by_default() -> None:
    book = playbook(
        Phase(phase="one"),
        Phase(phase="two", after=("one",)),
        Phase(phase="three", after_all=("one",)),
        Phase(phase="four"),
    )
    tasks = tuple(Task(phase.phase, host, ()) for phase in book.phases for host in ("a", "b"))
    waits = waits_of(Plan(book, tasks))
    assert waits[TaskId("one", "a")] == set()
    assert waits[TaskId("two", "a")] == {TaskId("one", "a")}
    assert waits[TaskId("three", "a")] == {TaskId("one", "a"), TaskId("one", "b")}
    assert waits[TaskId("four", "b")] == {
        TaskId(phase, host) for phase in ("one", "two", "three") for host in ("a", "b")
    }


CHANGE = Change("some change", "true", "fingerprint")


def waits_of_etcd(*tasks: Task) -> dict[TaskId, set[TaskId]]:
    return waits_of(Plan(playbook(Phase(phase="etcd", rolling=True, after=())), tasks))


def test_a_rolling_phase_starts_idle_hosts_at_once() -> None:
    waits = waits_of_etcd(*(Task("etcd", host, (CHANGE,)) for host in "abc"))
    assert all(not needed for needed in waits.values())


def test_a_rolling_phase_changes_serving_hosts_one_by_one() -> None:
    a, b, c = (TaskId("etcd", host) for host in "abc")
    waits = waits_of_etcd(*(Task("etcd", host, (CHANGE,), serving=True) for host in "abc"))
    assert waits == {a: set(), b: {a}, c: {b}}


def test_idle_hosts_go_first_then_unchanged_then_changing() -> None:
    a, b, c = (TaskId("etcd", host) for host in "abc")
    waits = waits_of_etcd(
        Task("etcd", "a", (CHANGE,), serving=True), Task("etcd", "b", (), serving=True), Task("etcd", "c", (CHANGE,))
    )
    assert waits == {c: set(), b: {c}, a: {b}}


@pytest.mark.parametrize(
    ("serial", "sizes"),
    [
        (1, [1] * 10),
        (4, [4, 4, 2]),
        ("20%", [2] * 5),
        ("5%", [1] * 10),
        ("100%", [10]),
        ([1, "20%", 4], [1, 2, 4, 3]),
        ("1, 50%", [1, 5, 4]),
    ],
)
def test_batches(serial: object, sizes: list[int]) -> None:
    book = playbook(Phase(phase="workers", serial=serial, after=()))
    tasks = tuple(Task("workers", f"w{number}", ()) for number in range(10))
    groups: dict[frozenset[TaskId], int] = {}
    for needed in waits_of(Plan(book, tasks)).values():
        groups[frozenset(needed)] = groups.get(frozenset(needed), 0) + 1
    assert list(groups.values()) == sizes


def test_a_batch_has_hosts_of_one_group() -> None:
    """A new group does not start again with a small batch."""
    tasks = [Task("workers", f"w{number}", (CHANGE,), True, "south" if number % 2 else "north") for number in range(7)]
    tasks.insert(0, Task("workers", "cp1", (CHANGE,), True, "cp1"))
    phase = Phase(phase="workers", rolling=True, serial=[1, 2, 3])
    found = [[task.host for task in batch] for batch in split_into_batches(phase, tasks)]
    assert found == [["cp1"], ["w0", "w2"], ["w4", "w6"], ["w1", "w3", "w5"]]


@pytest.mark.parametrize(
    "phases",
    [
        [{"phase": "one"}, {"phase": "one"}],
        [{"phase": "one", "after": ["two"]}, {"phase": "two"}],
        [{"phase": "one", "after": ["one"]}],
        [{"phase": "One"}],
        [{"phase": "one", "serial": 0}],
        [{"phase": "one", "serial": "0%"}],
        [{"phase": "one", "unknown": 1}],
    ],
)
def test_an_invalid_playbook_is_rejected(phases: list[dict[str, object]]) -> None:
    with pytest.raises(ValidationError):
        Playbook.model_validate({"name": "some", "phases": phases})


def test_disruptive_tasks_run_one_phase_at_a_time() -> None:
    """This holds even for independent phases, so that two phases never stop different hosts at once."""
    book = playbook(Phase(phase="first", rolling=True, after=()), Phase(phase="second", rolling=True, after=("first",)))
    restart = Change("restart", "true", "x", disrupts=True)
    tasks = tuple(Task(phase, host, (restart,), serving=True) for phase in ("first", "second") for host in "ab")
    waits = waits_of(Plan(book, tasks))
    assert waits[TaskId("second", "a")] == {TaskId("first", "a"), TaskId("first", "b")}
    idle = tuple(Task(phase, host, (restart,)) for phase in ("first", "second") for host in "ab")
    assert waits_of(Plan(book, idle))[TaskId("second", "a")] == {TaskId("first", "a")}
