"""The status reported by a host's etcd member."""

import re
from abc import abstractmethod
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, ClassVar, Self, cast

from kbootstrap.facts.fact import CommandFact, Unknown
from kbootstrap.kube.etcd import parse_reply, query_script
from kbootstrap.model.policy.membership import quorum
from kbootstrap.shell import Script, sh

REQUEST_TIMEOUT = 2
CHECK_TIMEOUT, _CHECK_ROUNDS = 5, 4
"""etcdctl lists the members, and then asks each in turn."""
SLOW_SYNC_SECONDS = 60
HASH_SECONDS = 40
"""Timeout for hashing the key space, which reads the whole database."""


class AlarmKind(StrEnum):
    """etcd's alarms. Either one makes every member reject writes until it is disarmed."""

    NOSPACE = "NOSPACE"
    CORRUPT = "CORRUPT"


@dataclass(frozen=True, slots=True)
class Alarm:
    """An active etcd alarm, which every member reports. `member` is the ID it was raised for, 0 for the cluster."""

    kind: AlarmKind
    member: int


_ALARM = re.compile(rf"(?:memberID:(\d+)\s+)?alarm:({'|'.join(AlarmKind)})")


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """An etcd member's own status. `leader` is 0 if it knows no leader; `alarms` holds etcd's raw error strings."""

    member: int
    leader: int
    version: str
    revision: int
    raft_term: int
    raft_index: int
    raft_applied: int
    db_bytes: int
    db_used_bytes: int
    learner: bool
    alarms: tuple[str, ...]
    cluster: int = 0
    """The cluster ID, which changes after a restore."""

    @property
    def active_alarms(self) -> tuple[Alarm, ...]:
        """The NOSPACE and CORRUPT alarms parsed from `alarms`, which also holds errors such as "no leader"."""
        matches = filter(None, map(_ALARM.search, self.alarms))
        return tuple(Alarm(AlarmKind(match[2]), int(match[1] or 0)) for match in matches)

    def has_alarm(self, kind: AlarmKind) -> bool:
        """Whether an alarm of this kind is active for any member."""
        return any(alarm.kind is kind for alarm in self.active_alarms)


@dataclass(frozen=True, slots=True)
class ListedMember:
    """An entry in etcd's member list. A member that was added but never started has no name or client URLs."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    learner: bool


class EtcdFact[T](CommandFact[T]):
    """A fact from one response of etcd."""

    concurrent = True

    unknown: ClassVar[Any] = None
    """The value without a response."""

    @property
    def batch(self) -> Hashable:
        """A member that hangs must not delay the other queries."""
        return self

    @abstractmethod
    def from_response(self, response: Any) -> T:  # noqa: ANN401 - JSON
        """Return the fact's value."""

    def value(self, output: bytes) -> T:
        try:
            return self.from_response(parse_reply(output)[0])
        except LookupError, TypeError:
            return cast(T, self.unknown)

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, T | Unknown[T]]:
        value = facts[0].value(output)
        return {facts[0]: Unknown(value, parse_reply(output)[1]) if value == cls.unknown else value}


@dataclass(frozen=True, slots=True)
class Endpoints(EtcdFact[Sequence[dict[str, Any]]]):
    """The entries of `etcdctl endpoint QUERY`: for the host's member, those at the `urls`, or with None all."""

    unknown = ()

    etcdctl: Script
    query: str
    urls: tuple[str, ...] | None = ()

    @property
    def command(self) -> Script:
        arguments = sh(t"endpoint {self.query}{sh(t' --cluster') if self.urls is None else Script()}")
        return query_script(self.etcdctl, arguments, CHECK_TIMEOUT, self.urls or (), _CHECK_ROUNDS)

    def from_response(self, response: Any) -> Sequence[dict[str, Any]]:  # noqa: ANN401 - JSON
        return tuple(response)


@dataclass(frozen=True, slots=True)
class EtcdMembers(EtcdFact[tuple[ListedMember, ...]]):
    """etcd's member list as agreed by a quorum; empty if the local member does not exist or does not respond.

    With `local_view`, it is the local member's own view of the list.
    """

    unknown = ()

    etcdctl: Script
    local_view: bool = False

    @property
    def command(self) -> Script:
        arguments = sh(t"member list --consistency=s") if self.local_view else sh(t"member list")
        return query_script(self.etcdctl, arguments, REQUEST_TIMEOUT)

    def from_response(self, response: Any) -> tuple[ListedMember, ...]:  # noqa: ANN401 - JSON
        return tuple(map(_parse_member, response["members"]))


def _parse_member(member: Mapping[str, Any]) -> ListedMember:
    return ListedMember(
        id=member["ID"],
        name=member.get("name", ""),
        peer_urls=tuple(member.get("peerURLs") or ()),
        client_urls=tuple(member.get("clientURLs") or ()),
        learner=member.get("isLearner", False),
    )


@dataclass(frozen=True, slots=True)
class EtcdStatus(EtcdFact[MemberStatus | None]):
    """The status of the host's etcd member, available even without a quorum; None if it does not respond.

    `etcdctl` is a command preconfigured with the endpoint and certificates.
    """

    etcdctl: Script

    @property
    def command(self) -> Script:
        return query_script(self.etcdctl, sh(t"endpoint status"), REQUEST_TIMEOUT)

    def from_response(self, response: Any) -> MemberStatus:  # noqa: ANN401 - JSON
        status = response[0]["Status"]
        header = status["header"]
        return MemberStatus(
            member=header["member_id"],
            leader=status.get("leader", 0),
            version=status.get("version", ""),
            revision=header.get("revision", 0),
            raft_term=status.get("raftTerm", 0),
            raft_index=status.get("raftIndex", 0),
            raft_applied=status.get("raftAppliedIndex", 0),
            db_bytes=status.get("dbSize", 0),
            db_used_bytes=status.get("dbSizeInUse", 0),
            learner=status.get("isLearner", False),
            alarms=tuple(status.get("errors") or ()),
            cluster=header.get("cluster_id", 0),
        )


@dataclass(frozen=True, slots=True)
class KeySpaceHash:
    """The hash of an etcd member's key space. Members with the same data have equal values."""

    revision: int
    compact_revision: int
    hash: int


@dataclass(frozen=True, slots=True)
class EtcdHash(EtcdFact[KeySpaceHash | None]):
    """The key space hash of the host's etcd member; None if it does not respond.

    Read it only during a CORRUPT alarm. That blocks all writes, so hashes read from different hosts at different times
    are comparable.
    """

    etcdctl: Script

    @property
    def command(self) -> Script:
        return query_script(self.etcdctl, sh(t"endpoint hashkv"), HASH_SECONDS)

    def from_response(self, response: Any) -> KeySpaceHash:  # noqa: ANN401 - JSON
        hashed = response[0]["HashKV"]
        return KeySpaceHash(hashed["header"]["revision"], hashed.get("compact_revision", 0), hashed["hash"])


def diverged_hosts(
    statuses: Mapping[str, MemberStatus | None], hashes: Mapping[str, KeySpaceHash | None]
) -> tuple[str, ...] | None:
    """Return the hosts whose members caused a CORRUPT alarm. Both arguments are by etcd host, None for no response.

    Empty without an alarm, or if its member has been removed. None if no quorum has the same data: then no member can
    be trusted. Hashes take precedence over the member that the alarm names, because etcd's periodic check blames a
    follower when the leader has diverged (etcdserver/corrupt.go).
    """
    alarms = {alarm for status in statuses.values() if status for alarm in status.active_alarms}
    named = {alarm.member for alarm in alarms if alarm.kind is AlarmKind.CORRUPT}
    if not named:
        return ()
    known = {host: value for host, value in hashes.items() if value is not None}
    majority = next((value for value, count in Counter(known.values()).items() if count >= quorum(len(statuses))), None)
    if majority is None:
        return None
    differing = tuple(host for host, value in known.items() if value != majority)
    return differing or tuple(host for host, status in statuses.items() if status and status.member in named)


@dataclass(frozen=True, slots=True)
class SlowSyncs(CommandFact[tuple[str, ...]]):
    """The durations of the writes that the host's etcd has logged as slow (over 1 s) in the last SLOW_SYNC_SECONDS."""

    command = sh(
        t"journalctl --quiet --no-pager --boot --since=-{SLOW_SYNC_SECONDS}s --output=cat _SYSTEMD_UNIT=etcd.service |"
        t" grep -F 'slow fdatasync'"
    )

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(f"{float(took):.1f} s" for took in re.findall(rb'"took":"([\d.]+)s"', output))
