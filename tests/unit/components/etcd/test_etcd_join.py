"""Which members bootstrap a cluster, which join one, and which must not start."""

import pytest

from kbootstrap.components.etcd.bootstrap import joining_hosts
from kbootstrap.errors import CheckFailed, PreflightFailed
from kbootstrap.model.cluster import Cluster
from tests.support.etcd_members import World, listed, no_hosts, world
from tests.support.rollouts import ctx

THREE, FOUR = ctx(3, 1), ctx(4, 0)


def joining(world: World, cluster: Cluster) -> frozenset[str]:
    return joining_hosts(cluster, world.facts(cluster), [host.name for host in cluster.etcd_members], no_hosts)


def test_a_new_cluster_bootstraps_all_members_at_once() -> None:
    assert joining(World([], set(), set()), THREE) == set()
    interrupted = World([], {"cp1"}, set(), founded=False)
    assert joining(interrupted, THREE) == set()
    founded = world("cp3")
    founded.members[2] = listed(3, client_urls=())  # a founding member that has not started yet
    assert joining(founded, THREE) == set()


def test_a_new_host_joins_the_others() -> None:
    assert joining(world(), FOUR) == {"cp4"}


def test_an_interrupted_join_is_resumed() -> None:
    half = world()
    half.joining = "cp3"
    assert joining(half, THREE) == {"cp3"}
    added = world()
    added.members.append(listed(4, name="", client_urls=(), learner=True))
    assert joining(added, FOUR) == {"cp4"}


def test_a_reinstalled_member_is_refused_with_a_hint() -> None:
    with pytest.raises(PreflightFailed) as caught:
        joining(world("cp3"), THREE)
    assert "kbootstrap node replace cp3" in str(caught.value.hint)
    assert [problem.message.partition(":")[0] for problem in caught.value.problems] == ["cp3"]


def test_no_member_joins_while_another_is_unreachable() -> None:
    unreachable = world()
    unreachable.healthy.remove("cp3")
    with pytest.raises(PreflightFailed, match="cp4 cannot join etcd now") as caught:
        joining(unreachable, FOUR)
    assert "cp3 is unreachable" in caught.value.problems[0].message


def test_one_of_five_may_be_unreachable_and_another_unknown() -> None:
    unreachable = world(count=5)
    unreachable.healthy.remove("cp5")
    assert joining(unreachable, ctx(6, 0)) == {"cp6"}
    assert joining(world(count=5), Cluster("demo", FOUR.kubernetes, (*FOUR.hosts, ctx(6, 0).host("cp6")))) == {"cp6"}


def test_no_new_cluster_is_bootstrapped_without_a_quorum() -> None:
    with pytest.raises(CheckFailed, match="no quorum"):
        joining(World([], {"cp1"}, set()), THREE)
