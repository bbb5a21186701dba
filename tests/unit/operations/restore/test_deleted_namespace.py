"""Which moment `restore --namespace` takes for a namespace that has been deleted."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from kbootstrap.backups.archives.deletions import Deletion, Write
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.objects.scope import DeletedEarlier, Scope
from kbootstrap.engine.lock import new_owner
from kbootstrap.events import ignore
from kbootstrap.operations.restore.objects import ObjectRestore
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from tests.support.rollouts import ctx

AT = datetime(2027, 1, 1, tzinfo=UTC)
DELETION = Deletion(Write(90, AT, "namespaces", "delete"), Write(70, AT, "deployments", "delete"))


@pytest.fixture(autouse=True)
def deleted(monkeypatch):
    """The namespace exists only at revision 69. A plan is its moment, its reason and the run's memory."""

    def plan(operation, run, why=""):
        if operation.selection.to != "rev:69":
            raise DeletedEarlier("deleted", DELETION)
        return operation.selection.to, why, run.memory

    monkeypatch.setattr(ObjectRestore, "_propose", plan)


def propose(namespaces=("shop",), run=None, **selection):
    started = Run(ctx(1, 0), {}, Request(Kind.RESTORE_OBJECTS), new_owner("restore"), ignore, **run or {})
    return ObjectRestore(BackupSelection(Path("key"), **selection), Scope(namespaces)).propose(started)


def test_the_moment_before_its_application_was_removed_is_taken_and_repeated():
    to, why, memory = propose()
    assert (to, why) == ("rev:69", "the last moment before the namespace's application was removed")
    assert propose(run={"memory": memory})[:2] == ("rev:69", "as in the unfinished restore")
    assert propose(["bank"], run={"memory": memory})[1] == why
    assert propose(run={"memory": memory}, to="rev:69")[2] == {}


@pytest.mark.parametrize("choice", [{"to": "14:02"}, {"backup_id": "b1"}, {"namespaces": ("shop", "bank")}])
def test_a_named_moment_and_other_namespaces_are_not_moved(choice):
    with pytest.raises(DeletedEarlier) as refused:
        propose(**choice)
    assert "pass --to rev:69" in refused.value.hint
