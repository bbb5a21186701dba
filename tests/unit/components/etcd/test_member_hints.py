"""Reading etcd's members from its hosts, and removing members."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kbootstrap.components.etcd import members as workflow
from kbootstrap.components.etcd.members import MEMBER_LIST, STATUS, members, remove_members
from kbootstrap.components.etcd.unknown_hosts import unknown_members
from kbootstrap.errors import CheckFailed, PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.etcd import EtcdMembers, ListedMember
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import Member, MemberState
from tests.support.etcd_members import World, listed, world
from tests.support.fakes import FakeConnection
from tests.support.rollouts import ctx

THREE = ctx(3, 1)


def conditions(world: World, cluster: Cluster = THREE) -> dict[str, MemberState]:
    return {member.host: member.condition for member in members(cluster, world.facts(cluster))}


def test_members_are_matched_by_address() -> None:
    found = members(THREE, world().facts(THREE))
    assert found[1] == Member("cp2", MemberState.HEALTHY, is_leader=True, id=2)


def test_a_member_without_data_is_lost_and_an_unreachable_one_is_not() -> None:
    assert conditions(world("cp3"))["cp3"] is MemberState.LOST
    unreachable = world()
    unreachable.healthy.remove("cp3")
    assert conditions(unreachable)["cp3"] is MemberState.UNREACHABLE


def test_an_unreadable_host_has_an_unreachable_member() -> None:
    seen = world("cp3").facts(THREE)
    del seen["cp3"]
    assert members(THREE, seen)[2].condition is MemberState.UNREACHABLE


def test_a_member_at_the_host_s_earlier_address_is_lost() -> None:
    moved = world("cp3")
    moved.members[2] = listed(3, peer_urls=("https://198.18.0.99:2380",))
    moved.data.add("cp3")  # of the new member, which is joining
    assert conditions(moved)["cp3"] is MemberState.LOST


def test_a_member_that_was_added_and_never_started() -> None:
    fresh = world("cp3")
    fresh.members[2] = listed(3, name="", client_urls=(), learner=True)
    assert conditions(fresh)["cp3"] is MemberState.UNSTARTED


def test_a_member_outside_the_inventory_is_reported() -> None:
    seen = members(THREE, World([listed(1), listed(9)], {"cp1"}, {"cp1"}).facts(THREE))
    [problem] = unknown_members(THREE, seen)
    assert "etcd member cp9" in problem.message
    assert "`kbootstrap node remove cp9 --gone`" in str(problem.hint)


class Etcd:
    """Fake hosts that accept only the commands for removing members, and apply them."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self.leader = world, 2
        self.ran: list[str] = []
        self.hosts = {host.name: FakeConnection(host.name) for host in THREE.etcd_members}
        for host in self.hosts.values():
            host.expect(re.compile(r"/usr/local/bin/etcdctl --command-timeout=10s (member remove|move-leader) \w+"))
        monkeypatch.setattr(workflow, "read_facts", self.read)

    def read(self, host: FakeConnection, _facts: object) -> Facts:
        for other in self.hosts.values():
            while other.ran:
                *_, verb, member = other.ran.pop().command.split()
                self.ran.append(f"{other.name}: {verb} {member}")
                if verb == "remove":
                    self.world.members = [one for one in self.world.members if one.id != int(member, 16)]
                else:
                    self.leader = int(member, 16)
        facts = self.world.facts(THREE)[host.name]
        status = facts[STATUS]
        return facts.merged(Facts({STATUS: replace(status, leader=self.leader)})) if status else facts


def test_only_the_lost_member_is_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = Etcd(world("cp3"), monkeypatch)
    remove_members(THREE, etcd.hosts, (), ignore)
    assert etcd.ran == ["cp2: remove 3"]


def test_a_leader_transfers_leadership_before_its_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = Etcd(world(), monkeypatch)
    remove_members(THREE, etcd.hosts, {"cp2"}, ignore)
    assert etcd.ran == ["cp2: move-leader 1", "cp1: remove 2"]


def test_no_member_leaves_without_a_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    short = world()
    short.healthy.remove("cp3")
    etcd = Etcd(short, monkeypatch)
    with pytest.raises(PreflightFailed, match="without cp1, 1 of 2"):
        remove_members(THREE, etcd.hosts, {"cp1"}, ignore)
    assert etcd.ran == []


@pytest.mark.parametrize("output", ["", "Error: context deadline exceeded", "{}"])
def test_parsing_a_missing_member_list(output: str) -> None:
    assert MEMBER_LIST.value(output.encode()) == ()


def test_parsing_a_member_list() -> None:
    fields: Mapping[str, object] = {"ID": 5, "peerURLs": ["https://198.18.0.14:2380"], "isLearner": True}
    [member] = EtcdMembers(MEMBER_LIST.etcdctl).value(json.dumps({"members": [fields]}).encode())
    assert member == ListedMember(5, "", ("https://198.18.0.14:2380",), (), learner=True)


def test_a_rejected_change_is_retried_until_the_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd, seconds = Etcd(world("cp3"), monkeypatch), iter(range(0, 1000, 50))
    refusing = FakeConnection("cp2")
    refusing.expect(re.compile(".*member remove 3"), exit_code=1, stderr="etcdserver: unhealthy cluster")
    monkeypatch.setattr(workflow, "time", SimpleNamespace(monotonic=seconds.__next__, sleep=lambda _seconds: None))
    with pytest.raises(CheckFailed, match="etcd does not remove its member") as caught:
        remove_members(THREE, {**etcd.hosts, "cp2": refusing}, (), ignore)
    assert caught.value.output == "etcdserver: unhealthy cluster"
    assert len(refusing.ran) == 2
