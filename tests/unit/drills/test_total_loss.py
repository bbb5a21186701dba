"""The total-loss drill restores only if that stays within its budget, and otherwise restarts etcd."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.drills.faults import total_loss
from kbootstrap.drills.faults.total_loss import IS_STOPPED, KILL, TOTAL_LOSS
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.run import injection
from kbootstrap.errors import CommandFailed
from tests.support.drills.stage import Stage

NOW = 1_800_000_000
MEMBERS = ("cp1", "cp2", "cp3")


def run(
    monkeypatch: pytest.MonkeyPatch, *ages: int | None, stopped: tuple[bool, ...] = (True,)
) -> tuple[str, bool, bool]:
    """Return the drill's problems, whether it killed etcd, and whether it restored.

    `ages` are the backup's ages in seconds before and after the fault; None if the target is unreachable.
    """
    stage, restored, remaining = Stage(), [], iter(ages)

    @contextmanager
    def opened(*_: object) -> Iterator[SimpleNamespace]:
        if (age := next(remaining)) is None:
            raise CommandFailed("offsite cannot be read")
        at = datetime.fromtimestamp(NOW - age, UTC)
        yield SimpleNamespace(at=at)

    def run_operation(_cluster: object, restore: Any, operator: Any):
        with opened() as backup:
            data = SimpleNamespace(manifest=SimpleNamespace(made=backup.at), moment="then", source="offsite")
        operator.review(proposal := SimpleNamespace(summary=SimpleNamespace(data=data)))
        restored.append(restore)
        return proposal

    for name, value in {"open_backup": opened, "run_operation": run_operation}.items():
        monkeypatch.setattr(total_loss, name, value)
    monkeypatch.setattr(total_loss, "target_sources", lambda *_: nullcontext(["offsite"]))
    monkeypatch.setattr(DrillContext, "unlocked", lambda _: nullcontext())
    monkeypatch.setattr(injection, "_observe", lambda *_: None)
    monkeypatch.setattr(injection, "_wait_for_recovery", lambda *_: None)
    stage.arms(*MEMBERS)
    stage.hosts["cp1"].expect(re.compile("date .*"), str(NOW))
    for name in MEMBERS:
        stage.hosts[name].expect(f"set -eu\n{KILL}\n")
        for is_stopped in stopped:
            stage.hosts[name].expect(IS_STOPPED, exit_code=int(not is_stopped))
    ctx, state = stage.ctx, stage.state(TOTAL_LOSS)
    ctx.identity, ctx.targets = Path("key.txt"), MEMBERS
    ctx.recording.began -= 60
    injection.inject_and_undo(ctx, state, TOTAL_LOSS.prepare(ctx), ())
    assert all((stage.did(name)[0], stage.did(name)[-1]) == ("armed", "healed") for name in MEMBERS)
    assert (ctx.durable_until is not None) == bool(restored)
    return "\n".join(state.problems), KILL in stage.did("cp3"), bool(restored)


def test_a_recent_backup_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run(monkeypatch, 10, 55) == ("", True, True)


@pytest.mark.parametrize(
    ("ages", "problem", "killed"),
    [
        ((None,), "offsite cannot be read", False),
        ((3600,), "would lose 3600 s of writes", False),
        ((10, None), "offsite cannot be read", True),
        ((10, 65), "would lose 65 s of writes", True),
    ],
)
def test_an_unusable_target_loses_nothing(
    monkeypatch: pytest.MonkeyPatch, ages: tuple[int | None, ...], problem: str, killed: bool
) -> None:
    problems, *done = run(monkeypatch, *ages)
    assert problem in problems
    assert done == [killed, False]


def test_nothing_is_restored_after_etcd_was_restarted(monkeypatch: pytest.MonkeyPatch) -> None:
    problems, _, restored = run(monkeypatch, 10, 10, stopped=(True, False))
    assert "etcd is running" in problems
    assert not restored


def test_the_private_key_is_required() -> None:
    with pytest.raises(NotPossible, match="--identity"):
        TOTAL_LOSS.prepare(Stage().ctx)
