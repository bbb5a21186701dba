"""Who belongs to etcd, and the one safe change that comes next. Pure: decides; touches nothing.

Who is lost goes before its replacement comes: etcd counts it for the quorum until then, and takes nobody new where too
many members are silent. Who comes is a learner until it has caught up, and does not count before that. One change at a
time: after each, somebody looks again (etcd's documentation, "Runtime reconfiguration").
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from kbootstrap.model.versions import Version


class Condition(StrEnum):
    """How a member is, as far as that can be known."""

    WELL = "well"
    """It answers, and knows a leader."""
    SILENT = "silent"
    """It does not answer; its data may be there, so that it may come back."""
    UNSTARTED = "unstarted"
    """It was added, and has never started."""
    LOST = "lost"
    """It was started once, and its host has no data of it any more: it must not come back under its old identity."""


@dataclass(frozen=True, slots=True)
class Member:
    """A member by etcd's own list, and the host that it belongs to."""

    host: str
    condition: Condition
    learner: bool = False
    leads: bool = False
    id: int = 0

    @property
    def serves(self) -> bool:
        """Whether it is a healthy voter."""
        return self.condition is Condition.WELL and not self.learner


@dataclass(frozen=True, slots=True)
class Leaving:
    """The hosts that have lost the etcd role and still have a member, or remains of one."""

    healthy: frozenset[str] = frozenset()
    """Healthy voters. They leave after the new members have joined and the apiservers have switched."""
    failed: frozenset[str] = frozenset()
    """All others. They leave first, because etcd may accept no new member while one is down."""


NOBODY_LEAVING = Leaving()


class Act(StrEnum):
    """What can be done to the membership."""

    ADD = "add"
    """As a learner."""
    START = "start"
    PROMOTE = "promote"
    """From learner to voter."""
    HAND_OVER = "hand over"
    """The lead, to this member."""
    REMOVE = "remove"


@dataclass(frozen=True, slots=True)
class Change:
    """The next change; `member` is etcd's id, 0 for one that is not in its list yet."""

    act: Act
    host: str
    member: int = 0


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why nothing can be changed safely."""

    reason: str


def quorum(voters: int) -> int:
    """How many of so many voters must be well for anything to be written."""
    return voters // 2 + 1


def astray(lists: Mapping[str, Collection[int]]) -> tuple[str, ...]:
    """The hosts whose member goes by another list of members than most; `lists` has the members' ids by host.

    etcd 3.6 may forget who replaced a member. Such a member leads, and sends to one that is gone.
    """
    known = {host: frozenset(ids) for host, ids in lists.items() if ids}
    usual = Counter(known.values()).most_common(1)
    return tuple(host for host, ids in known.items() if ids != usual[0][0])


def all_must_answer(version: Version) -> bool:
    """Whether this etcd takes a new member only while all others answer.

    Since 3.5.30 and 3.6.11 a quorum is enough that counts the new one (etcd's server.go, mayAddMember).
    """
    return version < Version(3, 5, 30) or Version(3, 6, 0) <= version < Version(3, 6, 11)


def next_change(
    members: Sequence[Member], wanted: Collection[str], *, all_answer: bool = False
) -> Change | Refusal | None:
    """The next change on the way to a voter on each host of `wanted`, and no others; None when there is none to make.

    A wanted member that is silent is left alone: nobody is removed for not answering. `all_answer`: all must, for a new
    one to come.
    """
    voters = [member for member in members if not member.learner]
    well = [member for member in voters if member.condition is Condition.WELL]
    if len(well) < quorum(len(voters)):
        return Refusal(f"{len(well)} of {len(voters)} etcd members are well, and {quorum(len(voters))} are a quorum")
    return (
        _out(members, wanted)
        or _on(members, wanted)
        or _in(members, wanted, len(voters) if all_answer else quorum(len(voters) + 1))
        or _leaving([member for member in well if member.host not in wanted], voters, well)
    )


def departures(members: Sequence[Member], leaving: Collection[str]) -> tuple[str, ...] | Refusal:
    """The hosts in the order in which their members can go one by one, with a quorum before and after each.

    Lost members of other hosts go as well. Who is no member is not in it.
    """
    staying = {member.host for member in members} - {*leaving}
    left, order = [*members], list[str]()
    while isinstance(change := next_change(left, staying), Change):
        match change.act:
            case Act.REMOVE:
                left = [member for member in left if member.id != change.member]
                order.append(change.host)
                staying.discard(change.host)  # a lost one need not come back before the next can go
            case Act.HAND_OVER:
                left = [replace(member, leads=member.id == change.member) for member in left]
            case _:
                break
    if isinstance(change, Refusal):
        return change
    if change is not None and any(member.host in leaving for member in left):
        return Refusal(f"{change.host} is on its way in: `kbootstrap up` goes on with it")
    return tuple(order)


def _out(members: Sequence[Member], wanted: Collection[str]) -> Change | None:
    """Who does not count, or only against the quorum."""
    for member in sorted(members, key=lambda member: not member.learner):
        unwanted = member.host not in wanted and (member.learner or member.condition is not Condition.WELL)
        if unwanted or member.condition is Condition.LOST:
            return Change(Act.REMOVE, member.host, member.id)
    return None


def _on(members: Sequence[Member], wanted: Collection[str]) -> Change | None:
    """Who is on the way in."""
    for member in members:
        if member.host in wanted and member.condition is not Condition.WELL:
            if member.learner or member.condition is Condition.UNSTARTED:
                return Change(Act.START, member.host, member.id)
        elif member.learner:
            return Change(Act.PROMOTE, member.host, member.id)
    return None


def _in(members: Sequence[Member], wanted: Collection[str], needed: int) -> Change | Refusal | None:
    """Who comes, when so many voters answer; one that is alone always may have company."""
    missing = sorted(set(wanted) - {member.host for member in members})
    if not missing:
        return None
    silent = [member.host for member in members if member.condition is not Condition.WELL]
    if silent and len(members) - len(silent) < needed:
        return Refusal(
            f"{', '.join(silent)} does not answer, and etcd takes no new member until {needed} of {len(members)} do"
        )
    return Change(Act.ADD, missing[0])


def _leaving(leaving: Sequence[Member], voters: Sequence[Member], well: Sequence[Member]) -> Change | Refusal | None:
    """Members that are well, and no longer wanted."""
    if not leaving:
        return None
    member = min(leaving, key=lambda member: member.leads)
    staying = [other for other in well if other not in leaving] or [other for other in well if other != member]
    if not staying:
        return Refusal(f"{member.host} has the last etcd member")
    if len(well) - 1 < quorum(len(voters) - 1):
        return Refusal(f"without {member.host} {len(well) - 1} of {len(voters) - 1} etcd members would be well")
    if member.leads:
        return Change(Act.HAND_OVER, staying[0].host, staying[0].id)
    return Change(Act.REMOVE, member.host, member.id)
