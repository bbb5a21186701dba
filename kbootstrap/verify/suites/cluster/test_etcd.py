"""The etcd cluster: all members present, one leader, one history."""

from collections.abc import Mapping

import pytest

from kbootstrap.components.control_plane.etcd import peer_url
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.health.rules.etcd import is_near_quota, lagging_members
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import divergent_hosts
from kbootstrap.verify.support.etcd import EtcdCluster, query_members
from kbootstrap.verify.support.fanout import HostGroup

Statuses = Mapping[str, MemberStatus]


@pytest.fixture(scope="module")
def etcd(hosts: HostGroup, cluster: Cluster) -> EtcdCluster:
    """The state of etcd as reported by its members."""
    return query_members(hosts, cluster)


@pytest.fixture(scope="module")
def statuses(etcd: EtcdCluster) -> Statuses:
    """The status of each etcd member that responds, by host. Skips the test if none does."""
    if not etcd.statuses:
        pytest.skip("no member responds; another test reports it")
    return etcd.statuses


def test_all_answer(etcd: EtcdCluster) -> None:
    """Every member responds."""
    assert etcd.problems == {}, "on these hosts: journalctl -u etcd"


def test_members(etcd: EtcdCluster, cluster: Cluster) -> None:
    """The members are the inventory's hosts, all started, none a learner."""
    if not etcd.members:
        pytest.skip("no member responds; another test reports it")
    members = {member.name or "(never started)" for member in etcd.members}
    if layout_of(cluster).tool:  # kubespray numbers its members
        hosts = {peer_url(host): host.name for host in cluster.etcd_members}
        members = {hosts.get(url, member.name) for member in etcd.members for url in member.peer_urls}
    assert members == {host.name for host in cluster.etcd_members}, "members"
    learners = [member.name for member in etcd.members if member.learner]
    assert learners == [], "these members are still learners"


def test_one_list(etcd: EtcdCluster) -> None:
    """All members have the same member list."""
    others = divergent_hosts({host: [member.id for member in members] for host, members in etcd.lists.items()})
    assert others == (), "their lists include removed members: `kbootstrap node replace HOST --force`"


def test_one_leader(statuses: Statuses) -> None:
    """All members follow the same leader."""
    leaders = {name: status.leader for name, status in statuses.items()}
    assert set(leaders.values()) != {0}, "there is no leader"
    assert len(set(leaders.values())) == 1, f"members follow different leaders: {leaders}"


def test_one_cluster(statuses: Statuses) -> None:
    """All members belong to the same cluster."""
    identities = {name: status.cluster for name, status in statuses.items()}
    assert len(set(identities.values())) == 1, f"members belong to different clusters: {identities}"


def test_one_history(statuses: Statuses) -> None:
    """All members are at the same revision, within a few writes."""
    assert lagging_members(statuses) == {}, "these members lag behind (entries)"


def test_one_version(statuses: Statuses) -> None:
    """All members have the same version."""
    versions = {name: status.version for name, status in statuses.items()}
    assert len(set(versions.values())) == 1, f"members have different versions: {versions}"


def test_alarms(statuses: Statuses) -> None:
    """No alarm is raised."""
    alarms = {name: status.alarms for name, status in statuses.items() if status.active_alarms}
    assert alarms == {}, "NOSPACE: etcd is read-only until `kbootstrap etcd defrag --compact`; CORRUPT: members differ"


def test_space(statuses: Statuses, cluster: Cluster) -> None:
    """The databases are well below their quota."""
    large = {name: status.db_bytes for name, status in statuses.items() if is_near_quota(status, cluster.settings)}
    assert large == {}, "database size (bytes); etcd rejects all writes at its quota"
