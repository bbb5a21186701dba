"""The state of etcd as reported by its members."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support import queries
from kbootstrap.verify.support.fanout import Everywhere

SHOWN = 200
"""The number of characters to show of a member's error output."""

_BOUNDARY = "-- kbootstrap --"


@dataclass(frozen=True, slots=True)
class Member:
    """An entry in etcd's member list; a member that was added but never started has no name."""

    id: int
    name: str
    learner: bool


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status that a member reports."""

    name: str
    cluster_id: int
    leader: int
    revision: int
    version: str
    size: int
    alarms: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class EtcdCluster:
    """Each member's view of the member list, by host, and each member's status."""

    lists: Mapping[str, tuple[Member, ...]] = field(default_factory=dict)
    statuses: tuple[MemberStatus, ...] = ()
    problems: Mapping[str, str] = field(default_factory=dict)
    """The error output of members that could not be queried, by host."""

    @property
    def members(self) -> tuple[Member, ...]:
        """The member list of the first member that returned one."""
        return next(iter(self.lists.values()), ())


def ask(hosts: Everywhere, cluster: Cluster) -> EtcdCluster:
    """Query every member on its own host."""
    etcdctl = f"{queries.etcdctl(cluster)} --write-out=json"
    # A serializable member list and the member's own status: neither needs a quorum.
    script = f"{etcdctl} member list --consistency=s; echo; echo '{_BOUNDARY}'; {etcdctl} endpoint status"
    lists: dict[str, tuple[Member, ...]] = {}
    statuses, problems = [], {}
    for name, output in hosts.run(script, [host.name for host in cluster.etcd_members]).items():
        listed, _, own = output.partition(_BOUNDARY)
        try:
            members = tuple(_member(value) for value in json.loads(listed)["members"])
            statuses.append(_status(json.loads(own)[0]["Status"], {member.id: member.name for member in members}))
            lists[name] = members
        except (ValueError, LookupError):
            problems[name] = output.strip().rpartition("\n")[2][-SHOWN:] or "no response"
    return EtcdCluster(lists, tuple(statuses), problems)


def _member(value: dict[str, Any]) -> Member:
    return Member(value["ID"], value.get("name", ""), value.get("isLearner", False))


def _status(value: dict[str, Any], names: dict[int, str]) -> MemberStatus:
    header = value["header"]
    return MemberStatus(
        name=names.get(header["member_id"], f"{header['member_id']:x}"),
        cluster_id=header["cluster_id"],
        leader=value.get("leader", 0),
        revision=header["revision"],
        version=value["version"],
        size=value["dbSize"],
        alarms=tuple(error for error in value.get("errors") or () if "alarm" in error),
    )
