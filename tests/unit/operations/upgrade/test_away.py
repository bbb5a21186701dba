"""Upgrades while hosts are away are allowed exactly if the version skew policy holds when those return."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kbootstrap.engine.journal import JournalEntry
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance
from kbootstrap.facts.installed.versions import BinaryVersions
from kbootstrap.model.policy.skew import with_version
from kbootstrap.model.versions import Version
from kbootstrap.operations.upgrade.upgrade import Rollout, UpgradeOptions
from kbootstrap.planning.versions import ETCD_VERSION, previous_version, require_etcd_upgrade_path
from tests.support.rollouts import ctx, everywhere
from tests.support.upgrade_world import NEW, OLD, World, in_place

STATES = ("unreachable", "drained", "resuming")


def upgrade_without(world: World, away: dict[str, str], target: Version) -> Rollout:
    """Plan an upgrade while hosts are in the given STATES."""
    world.unreachable = {name for name, state in away.items() if state == "unreachable"}
    world.maintenance = {
        name: Maintenance(name, "me", "today", resuming=state == "resuming")
        for name, state in away.items()
        if state != "unreachable"
    }
    with pytest.MonkeyPatch.context() as monkeypatch:
        return in_place(world, monkeypatch).plan(
            UpgradeOptions(target, limit=tuple(f"!{name}" for name in world.unreachable))
        )


def is_supported(cluster: Version, returning: Version, *, has_apiserver: bool) -> bool:
    """The skew policy for a host that returns to a cluster, independent of the code under test.

    No kubelet may be newer than any apiserver, so a host with both must have the cluster's minor version.
    """
    return 0 <= cluster.minor - returning.minor <= (0 if has_apiserver else 3)


@settings(max_examples=60, deadline=None)
@given(
    st.dictionaries(st.sampled_from(["cp1", "cp3", "w1", "w2"]), st.sampled_from(STATES), min_size=1, max_size=2),
    st.lists(st.tuples(st.sampled_from([-1, 0, 1, 1, 1]), st.integers(0, 6)), min_size=1, max_size=6),
)
def test_a_series_of_upgrades_goes_exactly_as_far_as_the_policy_allows(
    away: dict[str, str], moves: list[tuple[int, int]]
) -> None:
    world, current = World(control_planes=5), OLD
    for minors, patch in moves:
        target = Version(1, current.minor + minors, patch)
        allowed = all(
            is_supported(target, OLD, has_apiserver=name.startswith("cp") and state != "drained")
            for name, state in away.items()
        )
        if not allowed:
            with pytest.raises(PreflightFailed, match="version skew policy"):
                upgrade_without(world, away, target)
            continue
        rollout = upgrade_without(world, away, target)
        assert not {task.host for task in rollout.plan.tasks} & away.keys()
        assert rollout.skipped == dict.fromkeys(away, None if target == OLD else OLD)
        world.there = {**everywhere(world.cluster, target), **{name: world.there[name] for name in away}}
        current = target
    # Drained hosts catch up in `node resume`.
    drained = {name: state for name, state in away.items() if state != "unreachable"}
    caught_up = {host for stage in upgrade_without(world, drained, current).stages for host in stage.hosts}
    assert caught_up == (set() if current == OLD else away.keys() - drained.keys())


def test_a_worker_catches_up_over_three_minor_versions_and_may_not_lag_by_four() -> None:
    newest = Version(1, 39, 0)
    world = World(with_version(everywhere(ctx(3, 2), newest), ["w2"], ["kubelet", "kube-proxy"], OLD))
    with pytest.raises(PreflightFailed) as caught:
        upgrade_without(world, {"w2": "unreachable"}, Version(1, 40, 0))
    assert [problem.message for problem in caught.value.problems] == [
        f"after apiservers on cp1: {part} 1.36.4 on w2 is more than 3 minors older than an apiserver"
        for part in ("kubelet", "kube-proxy")
    ]
    assert "skips w2 (1.36.4)" in (caught.value.hint or "")
    assert [stage.hosts for stage in upgrade_without(world, {}, newest).stages] == [("w2",)]


def test_another_host_applies_the_cluster_objects_while_the_first_is_away() -> None:
    plan = upgrade_without(World(), {"cp1": "unreachable"}, replace(OLD, patch=9)).plan
    assert [plan.hosts(plan.phase(name)) for name in ("leftovers", "cluster", "ready")] == [("cp2",)] * 3


def test_an_unknown_version_is_not_guessed() -> None:
    world = World()
    world.api_responds = False
    with pytest.raises(PreflightFailed, match="cannot tell which version runs on w2"):
        upgrade_without(world, {"w2": "unreachable"}, NEW)


@pytest.mark.parametrize("state", STATES)
def test_etcd_restarts_only_if_its_quorum_holds(state: str) -> None:
    three, five = World(), World(control_planes=5)
    three.restarts_etcd = five.restarts_etcd = True
    assert upgrade_without(five, {"cp3": state}, OLD).plan.changes == 4
    for world, away in ((three, ["cp3"]), (five, ["cp3", "cp4"])):
        with pytest.raises(PreflightFailed, match="its quorum needs every other member"):
            upgrade_without(world, dict.fromkeys(away, state), OLD)


def test_etcd_keeps_its_minor_version_while_a_member_is_away() -> None:
    seen = {"cp1": Facts({ETCD_VERSION: {"etcd": BinaryVersions(Version(3, 6, 18), None)}})}
    require_etcd_upgrade_path(Version(3, 6, 19), seen, ["cp5"])
    for other in (Version(3, 5, 24), Version(3, 7, 0)):
        require_etcd_upgrade_path(other, seen)
        with pytest.raises(PreflightFailed, match="without cp5"):
            require_etcd_upgrade_path(other, seen, ["cp5"])


def test_a_rollback_ignores_the_run_in_which_a_host_caught_up() -> None:
    runs = ("1.36.4 -> 1.37.0", "1.37.0 -> 1.37.1", "1.36.4 -> 1.37.1")
    entries = [JournalEntry(f"r{at}", str(at), "me", f"upgrade {run}", "ok") for at, run in enumerate(runs)]
    assert previous_version(everywhere(ctx(3, 2), NEW), entries) == Version(1, 37, 0)
