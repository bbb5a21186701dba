"""The order of steps when a restore is undone."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from kbootstrap.events import Event, Note
from kbootstrap.workflows.restore import undo as workflow


def test_undo_ends_with_a_warning_about_stale_watches(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[object] = []
    for name in (
        "plan_restore",
        "execute_plan",
        "delete_leader_leases",
        "start_cluster",
        "restart_system_workloads",
        "finish",
    ):
        monkeypatch.setattr(workflow, name, lambda *_arguments, _name=name: done.append(_name))

    def emit(event: Event) -> None:
        done.append(event)

    ready = SimpleNamespace(cluster=None, connections={}, run=SimpleNamespace(emit=emit))
    workflow.undo(cast(Any, ready))
    assert done[-2:] == ["finish", Note(workflow.STALE_WATCH_WARNING, level="warning")]
    assert "rollout restart" in workflow.STALE_WATCH_WARNING
