"""Changes that lose data are listed separately, and made only when confirmed."""

import io
import json
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.cli.commands.screen import loss_prompt, plan_value, show_outcome, show_plan
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import Timings
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan, Task, without_losses
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import Event, Note
from kbootstrap.operations.runner.losses import confirm_losses
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.planning.artifacts import ClusterArtifacts
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import LocalConnection

LOSS = "delete Namespace [shop] with everything in it"


def plan_in(directory: Path, *, required: bool = False) -> Plan:
    changes = (
        Change("prune", Script(f"touch {directory}/lost"), "a", losses=(LOSS,), required=required),
        Change("apply", Script(f"touch {directory}/rest"), "b"),
    )
    return Plan(Playbook(name="some", phases=(Phase(phase="addons"),)), (Task("addons", "cp1", changes),))


def executed(plan: Plan, *, confirmed: bool = False) -> tuple[Plan, list[str]]:
    """Return the executed plan and the notes of the run."""
    host = LocalConnection("cp1")
    ctx = SimpleNamespace(cluster=TOPOLOGIES["vip"], host=TOPOLOGIES["vip"].host("cp1"), signing_key=None)
    plan_ctx = PlanContext({"cp1": ctx}, plan, ClusterArtifacts(cast(ReleaseSet, None), {}, {}, {}))
    events: list[Event] = []
    run = Run(TOPOLOGIES["vip"], {"cp1": host}, Request(Kind.UP), new_owner("up"), events.append)
    done = confirm_losses(plan, lambda _losses: confirmed)
    playbook_stage(run, run.cluster, plan_ctx).apply(run, done)
    return done, [event.text for event in events if isinstance(event, Note)]


def test_an_unconfirmed_loss_is_skipped_and_the_rest_is_applied(tmp_path: Path) -> None:
    done, notes = executed(plan_in(tmp_path))
    assert [file.name for file in tmp_path.iterdir()] == ["rest"]
    assert (done.changes, done.losses, done.skipped_losses) == (1, (), (LOSS,))
    assert notes == [f"skipped, requires `kbootstrap up --allow-data-loss`: {LOSS}"]


def test_a_confirmed_loss_is_applied_and_reported(tmp_path: Path) -> None:
    done, notes = executed(plan_in(tmp_path, required=True), confirmed=True)
    assert sorted(file.name for file in tmp_path.iterdir()) == ["lost", "rest"]
    assert (done.losses, done.skipped_losses, notes) == ((LOSS,), (), [f"applied, as confirmed: {LOSS}"])


def test_a_plan_that_depends_on_an_unconfirmed_loss_is_refused(tmp_path: Path) -> None:
    with pytest.raises(PreflightFailed) as caught:
        executed(plan_in(tmp_path, required=True))
    assert [problem.message for problem in caught.value.problems] == [LOSS]
    assert not list(tmp_path.iterdir())


def test_losses_are_listed_separately(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    plan = plan_in(tmp_path)
    assert plan_value(plan)["losses"] == [LOSS]
    show_plan(plan, Output(), diffs=False)
    assert capsys.readouterr().out.endswith(f"--allow-data-loss:\n  ! {LOSS}\n")
    show_outcome(without_losses(plan), Timings(), 1, Output(), json_=False)
    assert capsys.readouterr().out.endswith(f"with `kbootstrap up --allow-data-loss`:\n  ! {LOSS}\n")
    show_outcome(without_losses(plan), Timings(), 1, Output(), json_=True)
    assert json.loads(capsys.readouterr().out)["withheld"] == [LOSS]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("stdin", "interactive", "allowed", "confirmed"),
    [
        (Terminal("y\n"), True, False, True),
        (Terminal("\n"), True, False, False),
        (Terminal("y\n"), False, False, False),  # --yes, --json
        (io.StringIO("y\n"), True, False, False),  # `yes | kbootstrap up`
        (io.StringIO(), False, True, True),
    ],
)
def test_only_the_flag_or_an_answer_on_a_terminal_confirms(
    monkeypatch: pytest.MonkeyPatch, stdin: io.StringIO, interactive: bool, allowed: bool, confirmed: bool
) -> None:
    monkeypatch.setattr("sys.stdin", stdin)
    assert loss_prompt(Output(Terminal()), allowed=allowed, interactive=interactive)([LOSS]) is confirmed
