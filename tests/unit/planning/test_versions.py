"""The route from the installed versions to a target, and finding the previous version."""

from collections.abc import Mapping

import pytest

from kbootstrap.engine.journal import JournalEntry
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.versions import BinaryVersions
from kbootstrap.model.policy.skew import Installed
from kbootstrap.model.versions import Version
from kbootstrap.planning.versions import (
    ETCD_VERSION,
    VERSIONS,
    UpgradePath,
    installed_versions,
    previous_version,
    require_etcd_upgrade_path,
    upgrade_path,
)
from tests.support.rollouts import ctx, everywhere

KNOWN = [Version(1, 35, 6), Version(1, 36, 4), Version(1, 37, 1)]


def version(text: str) -> Version:
    return Version.parse(text)


def kubelets(*versions: str) -> Installed:
    """Build a cluster whose components have these versions. The first host's is the apiserver's."""
    return {f"h{number}": {"kubelet": version(text)} for number, text in enumerate(versions)}


@pytest.mark.parametrize(
    ("there", "target", "origin", "playbook"),
    [
        (["1.36.4"], "1.37.1", "1.36.4", "upgrade"),
        (["1.36.4"], "1.36.9", "1.36.4", "upgrade"),
        (["1.36.4"], "1.36.4", "1.36.4", "upgrade"),
        (["1.36.4"], "1.36.1", "1.36.4", "downgrade"),
        (["1.36.4"], "1.35.6", "1.36.4", "downgrade"),
        # an interrupted upgrade: forward and back
        (["1.36.4", "1.37.1"], "1.37.1", "1.36.4", "upgrade"),
        (["1.36.4", "1.37.1"], "1.36.4", "1.37.1", "downgrade"),
        # within one of its two minors
        (["1.36.4", "1.37.1"], "1.37.0", "1.36.4", "upgrade"),
        (["1.36.4", "1.37.1"], "1.36.9", "1.37.1", "downgrade"),
        # different patch versions are not an upgrade in progress
        (["1.36.1", "1.36.4"], "1.37.1", "1.36.1", "upgrade"),
        (["1.36.1", "1.36.4"], "1.36.2", "1.36.1", "upgrade"),
        (["1.36.1", "1.36.4"], "1.35.6", "1.36.4", "downgrade"),
    ],
)
def test_valid_routes(there: list[str], target: str, origin: str, playbook: str) -> None:
    path = upgrade_path(kubelets(*there), version(target), KNOWN)
    assert (path, path.playbook) == (UpgradePath(version(origin), version(target)), playbook)


@pytest.mark.parametrize(
    ("there", "target", "expected"),
    [
        ([], "1.37.1", "Kubernetes is not installed"),
        (["1.35.6"], "1.37.1", "upgrade 1.35.6 -> 1.36.4 -> 1.37.1"),
        (["1.37.1"], "1.35.6", "more than one minor version older"),
        (["1.36.4", "1.37.1"], "1.38.0", "upgrade 1.36.4 -> 1.37.1 -> 1.38.0"),
        (["1.36.4", "1.37.1"], "1.35.6", "more than one minor version older"),
        (["1.36.4", "1.37.1"], "1.37.2", "some components run 1.36.4, others 1.37.1"),
        (["1.36.4", "1.37.1"], "1.36.2", "some components run 1.36.4, others 1.37.1"),
    ],
)
def test_invalid_routes(there: list[str], target: str, expected: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        upgrade_path(kubelets(*there), version(target), KNOWN)
    assert expected in caught.value.message


def test_the_journal_gives_the_previous_version() -> None:
    assert previous_version(kubelets("1.37.1"), [entry(1, "1.36.4", "1.37.1")]) == version("1.36.4")


def test_the_latest_upgrade_counts_regardless_of_entry_order() -> None:
    entries = [entry(3, "1.36.9", "1.37.1"), entry(1, "1.36.4", "1.37.1"), entry(2, "1.37.1", "1.36.9")]
    assert previous_version(kubelets("1.37.1"), entries) == version("1.36.9")
    assert previous_version(kubelets("1.37.1"), reversed(entries)) == version("1.36.9")


def test_rollback_of_an_interrupted_upgrade() -> None:
    assert previous_version(kubelets("1.36.4", "1.37.1"), [entry(1, "1.36.4", "1.37.1")]) == version("1.36.4")


def test_a_second_rollback_does_not_upgrade_again() -> None:
    entries = [entry(1, "1.36.4", "1.37.1"), entry(2, "1.37.1", "1.36.4")]
    with pytest.raises(InvalidInput):
        previous_version(kubelets("1.36.4"), entries)
    assert previous_version(kubelets("1.36.4"), [entry(0, "1.35.6", "1.36.4"), *entries]) == version("1.35.6")


def test_finishing_an_interrupted_upgrade_does_not_hide_its_origin() -> None:
    """All links are switched, so the next run only restarts units: it goes from 1.37.1 to 1.37.1."""
    entries = [entry(1, "1.36.4", "1.37.1"), entry(2, "1.37.1", "1.37.1")]
    assert previous_version(kubelets("1.37.1"), entries) == version("1.36.4")


def test_rollback_of_an_interrupted_rollback() -> None:
    entries = [entry(1, "1.36.4", "1.37.1"), entry(2, "1.37.1", "1.36.4")]
    assert previous_version(kubelets("1.36.4", "1.37.1"), entries) == version("1.36.4")


@pytest.mark.parametrize("command", ["up", "upgrade", "upgrade 1.36.4", "upgrade 1.36 -> 1.37", "reboot"])
def test_other_runs_give_no_previous_version(command: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        previous_version(kubelets("1.37.1"), [JournalEntry("r", "2026-11-21T03:46:41+00:00", "root@vm", command, "ok")])
    assert caught.value.hint == "specify the version: `upgrade --to`"


def test_a_route_round_trips_through_the_journal() -> None:
    path = UpgradePath(version("1.36.4"), version("1.37.1"))
    assert (
        previous_version(kubelets("1.37.1"), [JournalEntry("r", "2026", "me", path.command, "started")]) == path.origin
    )


def entry(hour: int, origin: str, target: str) -> JournalEntry:
    return JournalEntry(f"r{hour}", f"2026-11-21T0{hour}:00:00+00:00", "root@vm", f"upgrade {origin} -> {target}", "ok")


def facts(versions: Mapping[str, str]) -> Facts:
    return Facts({VERSIONS: {part: BinaryVersions(version(text), None) for part, text in versions.items()}})


def test_the_linked_version_counts_as_installed() -> None:
    running_old = {"kubelet": BinaryVersions(version("1.37.1"), version("1.36.4"))}
    assert installed_versions({"w1": Facts({VERSIONS: running_old}), "w2": Facts({VERSIONS: {}})}) == {
        "w1": {"kubelet": version("1.37.1")},
        "w2": {},
    }


@pytest.mark.parametrize(
    ("there", "wanted", "goes"),
    [
        ("3.6.15", "3.6.16", True),
        ("3.6.16", "3.6.15", True),
        ("3.5.26", "3.6.16", True),
        ("3.6.11", "3.7.5", True),
        ("3.6.16", "3.5.21", True),
        ("3.7.1", "3.5.21", False),
        ("3.4.30", "3.6.16", False),
        ("3.6.16", "4.0.0", False),
        ("", "3.6.16", True),
    ],
)
def test_etcd_skips_no_minor_version_in_either_direction(there: str, wanted: str, goes: bool) -> None:
    seen = {"cp1": Facts({ETCD_VERSION: {"etcd": BinaryVersions(version(there), None)} if there else {}})}
    if goes:
        require_etcd_upgrade_path(version(wanted), seen)
    else:
        with pytest.raises(PreflightFailed, match=rf"etcd cannot go to {wanted} in one step \(cp1 {there}\)"):
            require_etcd_upgrade_path(version(wanted), seen)


def test_a_cluster_of_one_version_is_its_own_target() -> None:
    cluster = ctx(3, 2)
    there = everywhere(cluster, cluster.kubernetes)
    assert upgrade_path(there, cluster.kubernetes, KNOWN).origin == cluster.kubernetes


@pytest.mark.parametrize(("early", "wanted", "needed"), [("3.6.10", "3.7.5", "3.6.11"), ("3.5.21", "3.6.18", "3.5.26")])
def test_etcd_leaves_a_minor_version_only_from_a_late_patch(early, wanted, needed):
    def members(*versions):
        return {
            f"cp{n}": Facts({ETCD_VERSION: {"etcd": BinaryVersions(version(one), None)}})
            for n, one in enumerate(versions)
        }

    with pytest.raises(PreflightFailed, match=rf"at least {needed} .*\(cp1 {early}\)") as caught:
        require_etcd_upgrade_path(version(wanted), members(needed, early))
    assert f"etcd: {needed}" in caught.value.hint
    require_etcd_upgrade_path(version(needed), members(needed, early))
    require_etcd_upgrade_path(version(wanted), members(wanted, early))  # one that has begun must be able to finish
