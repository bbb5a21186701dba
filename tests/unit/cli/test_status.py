"""Drills and large clusters in the output of `status`."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta

from rich.console import Console

from kbootstrap.cli.commands import status_summary
from kbootstrap.cli.commands.status import show_status
from kbootstrap.drills.results.result import DrillResult
from kbootstrap.engine.lock import LockOwner
from kbootstrap.errors import Problem
from kbootstrap.facts.installed.drills import DrillMarker
from kbootstrap.health.status.status import Status, build_status
from kbootstrap.records.history import PastRun
from tests.support.drills.examples import BEGAN, refused, result
from tests.support.preflight_facts import cluster
from tests.support.status.basic import amended

MARK = DrillMarker("r7", "vip-power-off", "ada@ops", "2026-11-21T10:00:00+00:00")


def status(*marked: str, mark: DrillMarker = MARK) -> Status:
    nothing = build_status(cluster(), {}, {}, BEGAN + timedelta(hours=3))
    return amended(nothing, runs={"drills": dict.fromkeys(marked, mark)})


def shown(found: Status, drilled: Sequence[DrillResult] = ()) -> str:
    console = Console(width=160, record=True, file=open("/dev/null", "w"))  # noqa: SIM115, PTH123
    show_status(found, console, drilled)
    return console.export_text()


def test_an_interrupted_drill() -> None:
    assert "✗ cp1        vip-power-off by ada@ops was cut short: the fault is not reverted yet" in shown(status("cp1"))
    healed = replace(MARK, reverted_at="2026-11-21T10:01:00Z")
    assert "was cut short: the host reverted the fault at 2026-11-21T10:01:00Z" in shown(status("cp1", mark=healed))


def test_a_drill_in_progress() -> None:
    owner = LockOwner("ada@ops", "r7", "drill run vip-power-off", "2026-11-21T10:00:00+00:00")
    going_on = amended(status("cp1"), runs={"lock": owner})
    assert "in progress: vip-power-off on cp1" in shown(going_on)
    assert "cut short" in shown(amended(going_on, runs={"lock": replace(owner, run="another")}))


def test_the_newest_drills_of_this_machine() -> None:
    assert "no results" in shown(status())
    assert "✓ 1 of 1 passed, 3 h ago: run 20261121-100000-abcd" in shown(status(), [result()])
    output = shown(status(), [result(), refused(), result("handover", reads=3.4)])
    assert "✗ 1 of 3 passed, 3 h ago" in output
    assert "✗ etcd-leader-kill refused: the cluster is degraded: cp3: etcd.service is stopped" in output
    assert "✗ handover failed: reads: 3.40 s; 3 s are allowed" in output


def test_newer_drills_from_another_machine() -> None:
    lost = PastRun(
        "r9", "2026-11-21T12:00:00+00:00", "timer@ops1", "drill run partition", "failed", 1, 40.0, "reads: 4 s"
    )
    passed = replace(lost, run="r8", command="drill run nginx-stop", outcome="ok", error="")
    found = amended(status(), runs={"last_drills": (passed, lost)})
    expected = [
        "✓ nginx-stop passed, 60 min ago by timer@ops1",
        "✗ partition failed, 60 min ago by timer@ops1: reads: 4 s",
    ]
    assert all(line in shown(found) for line in expected)
    assert "no results" not in shown(found)
    ours = replace(lost, run=result().run)
    assert "timer@ops1" not in shown(amended(found, runs={"last_drills": (ours,)}), [result()])
    old = replace(lost, at="2026-11-21T09:00:00+00:00")
    assert "✗ partition failed, 4 h ago" in shown(amended(found, runs={"last_drills": (old,)}), [result()])
    same = replace(old, command=f"drill run {result().drill}")
    assert "timer@ops1" not in shown(amended(found, runs={"last_drills": (same,)}), [result()])
    assert "1 of 1" not in shown(amended(found, runs={"last_drills": (replace(same, at=lost.at),)}), [result()])
    assert "timer@ops1" not in shown(amended(found, runs={"last_drills": (replace(lost, outcome="cut short"),)}))


def test_many_nodes_outside_of_the_inventory_are_one_problem() -> None:
    found = amended(status(), nodes={"foreign": tuple(f"n{number}" for number in range(30))})
    problems = [Problem.of(name, "unhealthy", "is unknown", f"remove {name}") for name in found.nodes.foreign]
    assert status_summary.is_large(found) and not status_summary.is_large(status())
    [merged] = status_summary.merge_problems(problems, status_summary.all_hosts(found))
    assert (merged.where.endswith("n9 and 20 more"), merged.hint) == (True, "remove HOST")
