"""A member that joins an existing cluster: the steps of its host, and an empty plan once it has joined."""

from dataclasses import replace

from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import joining
from kbootstrap.components.etcd.joining import member
from kbootstrap.facts.fact import Facts
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.unit import Unit
from tests.support.etcd_members import GOOD
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

FIVE = TOPOLOGIES["five-etcd"]


def test_a_member_of_a_new_cluster_has_no_join_steps() -> None:
    steps = etcd.etcd(ctx(FIVE, "cp4"))
    assert member(ctx(FIVE, "cp4"))[-len(steps) :] == steps


def test_a_joining_member_is_added_before_it_starts_and_promoted_afterward() -> None:
    steps = member(replace(ctx(FIVE, "cp4"), joining=frozenset({"cp4", "cp5"})))
    assert [type(step) for step in steps[-3:]] == [Command, Unit, joining.Promotion]
    assert not [step for step in steps if isinstance(step, File) and step.path == etcd.INITIAL_CLUSTER]


def test_the_apiserver_of_a_replaced_member_restarts() -> None:
    for names, restarts in (({"cp2"}, True), ({"cp4"}, False)):
        steps = kube_apiserver.kube_apiserver(replace(ctx(FIVE, "cp2"), joining=frozenset(names)))
        [unit] = (step for step in steps if isinstance(step, Unit) and step.name == kube_apiserver.UNIT)
        assert bool(unit.faults) is restarts


def test_a_running_learner_does_not_wait_for_members_that_wait_for_it() -> None:
    new = replace(ctx(FIVE, "cp4"), joining=frozenset({"cp4", "cp5"}))
    for learner in (True, False):
        facts = new.facts.merged(Facts({etcd.STATUS: replace(GOOD, learner=learner)}))
        change = member(replace(new, facts=facts))[-1].diff(Facts(), frozenset())
        assert change
        assert change.ends_outage == learner


def test_members_on_hosts_without_the_role_can_add_new_ones() -> None:
    moved = TOPOLOGIES["external-etcd"]
    own = joining.joining_member(moved, moved.host("etcd1"), frozenset({"etcd1", "etcd2", "etcd3"}), frozenset({"cp1"}))
    assert own.others == (etcd.client_url(moved.host("cp1")),)


def test_only_existing_members_add_new_ones() -> None:
    own = joining.joining_member(FIVE, FIVE.host("cp4"), frozenset({"cp4", "cp5"}))
    assert own.others == tuple(f"https://198.18.0.{last}:2379" for last in (11, 12, 13))


def test_the_join_marker_is_removed_afterward() -> None:
    for state, under_way in (("existing", True), ("new", False)):
        test = joining.JOIN_IN_PROGRESS.replace(str(etcd.INITIAL_CLUSTER), "-")
        assert shell(f"echo ETCD_INITIAL_CLUSTER_STATE={state} | {test}").ok == under_way
    assert b"ETCD_INITIAL_CLUSTER_STATE=new" in etcd.initial_cluster(FIVE)
