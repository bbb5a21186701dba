"""What `status` advises when etcd members of a kubeadm cluster are lost, or have lost their data."""

from dataclasses import replace
from datetime import timedelta

import pytest

from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.components.control_plane.etcd import peer_url
from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.facts.installed.backups import BackupCopy, BackupListing
from kbootstrap.facts.installed.etcd import EtcdMembers, EtcdStatus, ListedMember
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.rules.weak_points import weak_points
from kbootstrap.hosts.backup_program import BACKUPS
from kbootstrap.layouts.kubeadm import DaemonProcess
from kbootstrap.records.restore_record import DONE, IN_PROGRESS, RestoreRecord
from tests.support.status.basic import MEMBERS, NOW, RUNNING, member
from tests.support.status.foreign import CLUSTER, status

LISTED = tuple(ListedMember(MEMBERS[one.name], one.name, (peer_url(one),), (), False) for one in CLUSTER.etcd_members)
EMPTY = {EtcdStatus: member("cp1", leader=11, revision=200, raft_index=210), EtcdMembers: LISTED[:1]}
NO_API = {Health: HealthResult(500, 0.1)}
DOWN = {
    EtcdStatus: None,
    EtcdMembers: (),
    DaemonProcess("etcd"): replace(RUNNING, active="inactive"),
}
RESTORED = BUMP_REVISION + 900


def backups(*taken):
    """Backups as (revision, cluster ID), newest first. The running members have the cluster ID 0."""
    copies = (
        BackupCopy(f"b{age}", "cp1", NOW - timedelta(hours=age), revision, 1, 1, 1, True, cluster_id=cluster)
        for age, (revision, cluster) in enumerate(taken, 1)
    )
    return {BACKUPS: BackupListing({LOCAL: tuple(copies)})}


def restore(path):
    record = RestoreRecord(backup="b1", run="r", began=NOW.isoformat())
    return {PathState(path): replace(ABSENT, content=record.model_dump_json().encode())}


def problems(everywhere, **by_host):
    return diagnose(status({EtcdMembers: LISTED, **everywhere}, **by_host), CLUSTER.settings)


@pytest.mark.parametrize(
    "evidence", [backups((600, "0")), backups((600, "a")), backups((RESTORED, "a")) | restore(DONE)]
)
def test_an_etcd_that_came_back_empty_needs_a_restore(evidence):
    found = problems(evidence, cp1=EMPTY, cp2=DOWN, cp3=DOWN)
    assert (found[0].code, found[0].where, found[0].commands[0]) == ("etcd-emptied", "cp1", ("restore",))
    assert not any("kubeadm reset" in one.hint for one in found)


@pytest.mark.parametrize(
    ("evidence", "revision"),
    [
        pytest.param(backups((655, "0")), 655, id="idle"),
        pytest.param(backups((RESTORED, "a"), (600, "0")), 655, id="undone"),
        pytest.param(backups((RESTORED, "a"), (600, "b")) | restore(DONE), BUMP_REVISION + 600, id="restored twice"),
        pytest.param(backups((700, "0")), 700, id="two followers lag"),
    ],
)
def test_no_data_is_lost(evidence, revision):
    assert problems(evidence, cp2={EtcdStatus: member("cp2", revision=revision)}) == []


@pytest.mark.parametrize("cp1", [EMPTY, DOWN])
def test_one_member_rejoins_while_the_others_have_a_quorum(cp1):
    [problem] = problems({}, cp1=cp1)
    assert (problem.where, problem.commands) == ("cp1", ())
    assert "kubeadm join phase etcd-join --control-plane --node-name=cp1" in problem.hint


def test_a_member_that_is_only_late_is_not_told_to_rejoin():
    [problem] = problems({}, cp1={EtcdStatus: None})
    assert (problem.where, problem.code) == ("cp1", "state-unknown")
    assert "kubeadm" not in problem.hint


@pytest.mark.parametrize("cp1", [EMPTY, DOWN])
def test_a_survivor_is_recovered_even_if_it_lags_behind_a_backup(cp1):
    survivor = {EtcdStatus: member("cp3", leader=0), EtcdMembers: ()}
    found = problems(backups((660, "0")) | NO_API, cp1=cp1, cp2=DOWN, cp3=survivor)
    assert found[0].commands == (("recover",),)
    assert not any("kubeadm reset" in one.hint for one in found)


def test_members_that_were_restored_alone_are_separate_clusters():
    alone = {EtcdMembers: (replace(LISTED[0], peer_urls=("http://localhost:2380",)),)}
    revisions = {"cp1": 700, "cp2": 720, "cp3": 710}
    hosts = {name: alone | {EtcdStatus: member("cp1", leader=11, revision=one)} for name, one in revisions.items()}
    [problem] = problems(backups((600, "a")), **hosts)
    assert (problem.code, problem.commands) == ("etcd-split", (("restore",),))


def test_without_a_running_member_it_is_unknown_whether_data_is_left():
    assert problems(DOWN | NO_API)[0].commands == (("recover",), ("restore",))


def test_without_a_backup_stopped_members_may_have_the_only_copy():
    assert ["only copy" in one.hint for one in problems({}, cp1=EMPTY, cp2=DOWN, cp3=DOWN)] == [True, True]


def test_lost_hosts():
    found = problems({EtcdStatus: member("cp1", leader=0)} | NO_API, unreachable=("cp2", "cp3"))
    assert {problem.commands for problem in found if problem.commands} == {
        (("recover", "--without", "cp2", "--without", "cp3"),)
    }


def test_an_unfinished_restore_is_resumed():
    first = problems(backups((600, "0")) | restore(IN_PROGRESS), cp1=EMPTY, cp2=DOWN, cp3=DOWN)[0]
    assert (first.code, first.commands[0]) == ("operation-unfinished", ("resume",))


def test_a_peer_url_on_localhost_is_only_a_weak_point():
    found = status({EtcdMembers: (replace(LISTED[0], peer_urls=("http://localhost:2380",)), *LISTED[1:])})
    assert (found.etcd.non_members, diagnose(found, CLUSTER.settings)) == ((), [])
    assert weak_points(found, CLUSTER.settings)[-1].code == "etcd-peer-loopback"
