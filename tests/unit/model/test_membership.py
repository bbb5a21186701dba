"""Every way through the changes of etcd's members: always a quorum, always an end."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import combinations, combinations_with_replacement, permutations, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.model.policy.membership import (
    Act,
    Change,
    Condition,
    Member,
    Refusal,
    all_must_answer,
    departures,
    next_change,
    quorum,
)
from kbootstrap.model.versions import Version

WELL, SILENT, UNSTARTED, LOST = Condition
HOSTS = [f"cp{number}" for number in range(1, 8)]
LONGEST = 40


def voters(*conditions: Condition) -> list[Member]:
    return [Member(host, how, id=id) for id, (host, how) in enumerate(zip(HOSTS, conditions, strict=False), 1)]


def has_quorum(members: Sequence[Member]) -> bool:
    of_all = [member for member in members if not member.learner]
    return sum(member.condition is WELL for member in of_all) >= quorum(len(of_all))


def after(members: Sequence[Member], change: Change) -> list[Member]:
    """What etcd would make of it, or an AssertionError where it refuses (server.go: mayAddMember and the like)."""
    others = [member for member in members if member.id != change.member]
    match change.act:
        case Act.ADD:
            assert not any(member.learner for member in members), "one learner at a time"
            connected = sum(member.condition is WELL for member in members)
            assert connected >= quorum(len(members) + 1) or len(members) == 1, "unhealthy cluster"
            new = max(member.id for member in members) + 1
            return [*members, Member(change.host, UNSTARTED, learner=True, id=new)]
        case Act.HAND_OVER:
            return [replace(member, leads=member.id == change.member) for member in members]
        case Act.REMOVE:
            assert not any(member.leads for member in members if member.id == change.member)
            return others
    [member] = (member for member in members if member.id == change.member)
    if change.act is Act.START:
        assert member.condition is not LOST, "an empty log under an old identity"
        return [replace(one, condition=WELL) if one is member else one for one in members]
    assert member.learner and member.condition is WELL
    return [replace(one, learner=False) if one is member else one for one in members]


def follow(members: list[Member], wanted: set[str]) -> tuple[list[Member], Refusal | None]:
    """All changes, one after another."""
    for _ in range(LONGEST):
        change = next_change(members, wanted)
        if change is None or isinstance(change, Refusal):
            return members, change
        members = after(members, change)
        assert has_quorum(members), change
    raise AssertionError("no end")


@st.composite
def worlds(draw: st.DrawFn) -> tuple[list[Member], set[str]]:
    """One, three or five members in any condition, perhaps a learner, and who is wanted."""
    count = draw(st.sampled_from([1, 3, 5]))
    members = voters(*(draw(st.sampled_from(Condition)) for _ in range(count)))
    if draw(st.booleans()):
        host = draw(st.sampled_from(HOSTS[count:]))
        members.append(Member(host, draw(st.sampled_from(Condition)), learner=True, id=count + 1))
    well = [member for member in members if member.condition is WELL and not member.learner]
    leader = draw(st.sampled_from(well)) if well else None
    members = [replace(member, leads=member is leader) for member in members]
    return members, draw(st.sets(st.sampled_from(HOSTS), min_size=1))


def require_a_way(members: list[Member], wanted: set[str]) -> None:
    """A quorum after every change, and an end: what is wanted, or a good reason why not."""
    ended, refusal = follow(members, wanted)
    silent = {member.host for member in members if member.condition is SILENT and not member.learner}
    if refusal is None:
        assert {member.host for member in ended} == wanted
        assert not any(member.learner for member in ended)
        assert all(member.condition is WELL or member.host in silent for member in ended)
    else:
        assert not has_quorum(members) or silent & wanted, refusal


@given(worlds())
def test_there_is_a_quorum_after_every_change_and_an_end(world: tuple[list[Member], set[str]]) -> None:
    require_a_way(*world)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_every_small_cluster_on_its_way_to_every_other(count: int) -> None:
    hosts = HOSTS[: count + 1]
    for conditions in product(Condition, repeat=count):
        members = [replace(member, leads=member.condition is WELL) for member in voters(*conditions)[:1]]
        members += voters(*conditions)[1:]
        for size in range(1, len(hosts) + 1):
            for wanted in combinations(hosts, size):
                require_a_way(members, set(wanted))


@pytest.mark.parametrize("count", [1, 3, 5])
def test_lost_members_are_replaced_wherever_there_is_a_quorum(count: int) -> None:
    for conditions in combinations_with_replacement((WELL, LOST), count):
        members = voters(*conditions)
        ended, refusal = follow(members, set(HOSTS[:count]))
        assert (refusal is None) == has_quorum(members)
        if refusal is None:
            assert {member.host: member.condition for member in ended} == dict.fromkeys(HOSTS[:count], WELL)


def test_who_is_lost_goes_before_its_replacement_comes() -> None:
    members, wanted = voters(WELL, WELL, LOST), set(HOSTS[:3])
    acts = []
    while isinstance(change := next_change(members, wanted), Change):
        acts.append((change.act, change.host))
        members = after(members, change)
    assert acts == [(Act.REMOVE, "cp3"), (Act.ADD, "cp3"), (Act.START, "cp3"), (Act.PROMOTE, "cp3")]


def test_nobody_is_removed_for_not_answering() -> None:
    assert next_change(voters(WELL, WELL, SILENT), HOSTS[:3]) is None


def test_nobody_new_comes_while_too_many_members_are_silent() -> None:
    refusal = next_change(voters(WELL, WELL, SILENT), HOSTS[:4])
    assert isinstance(refusal, Refusal)
    assert "cp3 is unreachable; etcd adds no member until 3 of 3 respond" in refusal.reason
    assert isinstance(next_change(voters(WELL, WELL, WELL, SILENT, SILENT), HOSTS[:6]), Refusal)


def test_of_five_members_one_may_be_silent_when_another_comes() -> None:
    five = voters(WELL, WELL, WELL, WELL, SILENT)
    assert next_change(five, HOSTS[:6]) == Change(Act.ADD, "cp6")
    refusal = next_change(five, HOSTS[:6], all_answer=True)
    assert isinstance(refusal, Refusal)
    assert "until 5 of 5 respond" in refusal.reason


@pytest.mark.parametrize(
    ("version", "all_answer"),
    [("3.5.29", True), ("3.5.30", False), ("3.6.0", True), ("3.6.10", True), ("3.6.11", False), ("3.7.0", False)],
)
def test_which_etcd_wants_all_to_answer(version: str, all_answer: bool) -> None:
    assert all_must_answer(Version.parse(version)) is all_answer


def test_a_leader_hands_over_before_it_goes() -> None:
    members = [replace(member, leads=member.host == "cp1") for member in voters(WELL, WELL, WELL)]
    assert next_change(members, {"cp2", "cp3"}) == Change(Act.HAND_OVER, "cp2", 2)


@pytest.mark.parametrize(
    ("members", "said"),
    [
        (voters(WELL), "the last etcd member"),
        (voters(WELL, SILENT, SILENT), "1 of 3 etcd members are healthy; quorum needs 2"),
        (voters(WELL, WELL, SILENT), "without cp1, 1 of 2"),
    ],
)
def test_why_a_member_must_stay(members: list[Member], said: str) -> None:
    refusal = next_change(members, {member.host for member in members} - {"cp1"})
    assert isinstance(refusal, Refusal)
    assert said in refusal.reason


def leave(members: list[Member], host: str) -> list[Member] | None:
    """One host's member goes, with a quorum before and after every change; None where that cannot be."""
    staying = {member.host for member in members} - {host}
    while any(member.host == host for member in members):
        change = next_change(members, staying)
        if not isinstance(change, Change) or change.act not in (Act.REMOVE, Act.HAND_OVER):
            return None
        assert has_quorum(members), change
        members = after(members, change)
        assert has_quorum(members), change
    return members


def test_a_lost_member_of_another_host_holds_nobody_up() -> None:
    members = voters(LOST, WELL, SILENT, WELL, WELL)
    assert departures(members, {"cp2", "cp3"}) == ("cp1", "cp3", "cp2")


@given(worlds(), st.data())
def test_members_leave_one_by_one_in_an_order_that_works_if_any_does(
    world: tuple[list[Member], set[str]], data: st.DataObject
) -> None:
    members, _ = world
    leaving = data.draw(st.sets(st.sampled_from([member.host for member in members]), min_size=1, max_size=4))

    def works(order: Sequence[str]) -> bool:
        left: list[Member] | None = members
        for host in order:
            gone = left is not None and all(member.host != host for member in left)
            left = left if gone or left is None else leave(left, host)
        return left is not None

    way = departures(members, leaving)
    if isinstance(way, Refusal):
        assert not any(map(works, permutations(sorted(leaving))))
    else:
        assert leaving <= {*way}
        assert works([host for host in way if host in leaving])


def test_the_dead_go_first_and_the_leader_last() -> None:
    members = [replace(member, leads=member.host == "cp1") for member in voters(WELL, WELL, SILENT, WELL, WELL)]
    assert departures(members, {"cp1", "cp2", "cp3"}) == ("cp3", "cp2", "cp1")
