"""What an upgrade rejects before it changes anything, and what it plans otherwise."""

from dataclasses import replace

import pytest

from kbootstrap.engine.journal import JournalEntry
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.events import Note
from kbootstrap.model.policy.skew import Installed, with_version
from kbootstrap.model.versions import Version
from kbootstrap.operations.upgrade import compatibility, upgrade
from kbootstrap.operations.upgrade.upgrade import NO_DRAIN_WARNING, UpgradeOptions
from kbootstrap.planning.playbooks import builtin_playbook
from tests.support.rollouts import ctx, everywhere
from tests.support.upgrade_world import NEW, OLD, World, in_place


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return in_place(World(), monkeypatch)


def half_done() -> Installed:
    cluster = ctx(3, 2)
    return with_version(everywhere(cluster, OLD), ["cp1", "cp2", "cp3"], ["kube-apiserver"], NEW)


def test_the_plan_is_for_the_target(world: World) -> None:
    rollout = world.plan(UpgradeOptions(target=NEW))
    assert (rollout.route.origin, rollout.route.target) == (OLD, NEW)
    assert world.planned[0].kubernetes == NEW
    assert rollout.plan.playbook.name == "upgrade"
    assert rollout.stages[-1].installed == everywhere(world.cluster, NEW)
    assert [stage.violations for stage in rollout.stages] == [()] * len(rollout.stages)


def test_the_target_defaults_to_the_inventorys_version(world: World) -> None:
    world.cluster = replace(world.cluster, kubernetes=NEW)
    assert world.plan(UpgradeOptions()).route.target == NEW


def test_a_cluster_at_the_target_has_no_changes(world: World) -> None:
    rollout = world.plan(UpgradeOptions())
    assert (rollout.plan.changes, rollout.stages) == (0, ())


@pytest.mark.parametrize(
    ("target", "drain", "warnings"), [(NEW, False, 1), (NEW, True, 0), (Version(1, 36, 9), False, 0)]
)
def test_a_minor_upgrade_without_draining_gets_a_warning(
    target: Version, drain: bool, warnings: int, world: World
) -> None:
    assert world.plan(UpgradeOptions(target=target, drain=drain)).route.target == target
    assert [event for event in world.events if isinstance(event, Note)] == [
        Note(NO_DRAIN_WARNING, level="warning")
    ] * warnings


def test_skipped_minor_is_refused_before_any_query(world: World) -> None:
    with pytest.raises(InvalidInput, match=r"upgrade 1\.36\.4 -> 1\.37\.\d+ -> 1\.38\.0"):
        world.plan(UpgradeOptions(target=Version(1, 38, 0)))
    assert (world.planned, world.queried_hosts()) == ([], [])


def test_rollback_uses_the_version_in_the_journals(monkeypatch: pytest.MonkeyPatch) -> None:
    ran = JournalEntry("r1", "2026-11-21T03:46:41+00:00", "root@vm", f"upgrade {OLD} -> {NEW}", "ok")
    world = in_place(World(everywhere(ctx(3, 2), NEW), journal={"w2": [ran]}), monkeypatch)
    rollout = world.plan(UpgradeOptions(rollback=True))
    assert (rollout.route.target, rollout.plan.playbook.name) == (OLD, "downgrade")
    assert world.queried_hosts() == []  # APIs removed in the newer version exist in the older one


def test_rollback_of_an_interrupted_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    ran = JournalEntry("r1", "2026-11-21T03:46:41+00:00", "root@vm", f"upgrade {OLD} -> {NEW}", "failed")
    world = in_place(World(half_done(), journal={"cp1": [ran]}), monkeypatch)
    rollout = world.plan(UpgradeOptions(rollback=True))
    assert [stage.phase for stage in rollout.stages] == ["apiservers"] * 3


def test_rollback_without_history_is_refused(world: World) -> None:
    with pytest.raises(InvalidInput) as caught:
        world.plan(UpgradeOptions(rollback=True))
    assert caught.value.hint == "specify the version: `upgrade --to`"


def test_removed_apis_in_use_are_refused_by_name(world: World) -> None:
    world.count("cp1", "1.37")
    world.count("cp3", "1.37")
    world.count("cp3", "1.37", group="other.k8s.io")
    world.count("cp2", "1.38")
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert [problem.message for problem in caught.value.problems] == [
        "flowschemas in flowcontrol.apiserver.k8s.io/v1, removed in 1.37",
        "flowschemas in other.k8s.io/v1, removed in 1.37",
    ]
    assert "--accept-removed-apis" in (caught.value.hint or "")
    assert world.planned == []


def test_an_add_on_that_does_not_run_on_the_target_is_named(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compatibility, "incompatible_addons", lambda _addons, target: [("old", f"before {target}")])
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert [problem.message for problem in caught.value.problems] == [f"old needs Kubernetes before {NEW}"]
    assert world.planned == []


def test_removed_apis_may_be_accepted(world: World) -> None:
    world.count("cp2", "1.37")
    assert world.plan(UpgradeOptions(target=NEW, accept_removed_apis=True)).plan.changes
    [note] = [event for event in world.events if isinstance(event, Note)]
    assert (note.level, "removed in 1.37.1: flowschemas" in note.text) == ("warning", True)


@pytest.mark.parametrize(
    ("removed", "target"), [("1.38", NEW), ("1.37", Version(1, 36, 9)), ("1.40", NEW), ("2.0", NEW)]
)
def test_apis_that_the_target_still_has_are_ignored(removed: str, target: Version, world: World) -> None:
    world.count("cp1", removed)
    world.plan(UpgradeOptions(target=target))
    assert world.events == []


def test_route_that_would_violate_the_skew_policy_is_refused(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrade, "builtin_playbook", lambda _name: builtin_playbook("downgrade"))
    with pytest.raises(PreflightFailed) as caught:
        world.plan(UpgradeOptions(target=NEW))
    assert "would violate the version skew policy" in caught.value.message
    assert caught.value.problems[0].message.startswith("after workers on w1: kubelet 1.37.1 on w1 is newer than")
