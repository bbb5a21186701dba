"""etcd: its members, their member lists and their disks."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.members import HAS_DATA, current_list
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.facts.system.disks import DiskSpace, FileSystem
from kbootstrap.health.status.data_loss import KnownRevision, emptied_members
from kbootstrap.health.status.late import is_running
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import divergent_hosts
from kbootstrap.records.restore_record import RECORD_FACTS

_DISK = DiskSpace(etcd.DATA)


@dataclass(frozen=True, slots=True)
class EtcdState:
    """The etcd hosts of the inventory. One whose member has not responded has None in `members`."""

    members: Mapping[str, MemberStatus | None]
    late_members: tuple[str, ...]
    """The hosts whose members run, but have not responded in time. They may well be working."""
    stale_member_lists: tuple[str, ...]
    """The hosts whose member list differs from the majority's."""
    non_members: tuple[str, ...]
    """The hosts that the leader does not list as members."""
    with_data: tuple[str, ...]
    disks: Mapping[str, FileSystem]
    """Space on the data disk of each host that could be read."""
    emptied: Mapping[str, KnownRevision] = field(repr=False)
    """The hosts whose members have lost their data, and run without it. kbootstrap's own members never do."""
    rejoin: Mapping[str, str] = field(repr=False)
    """The advice for each host if its member has lost its data, and the others have a quorum."""

    @property
    def intact_members(self) -> Mapping[str, MemberStatus]:
        """The members that respond, except the emptied ones."""
        return {host: member for host, member in self.members.items() if member and host not in self.emptied}

    @property
    def has_quorum(self) -> bool:
        """Whether an intact member has a leader."""
        return any(member.leader for member in self.intact_members.values())

    def is_removed_member(self, host: str) -> bool:
        """Whether a host's etcd is down, and has the data of a member that was removed."""
        return host in self.non_members and host in self.with_data and not self.members[host]


def etcd_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    if host.is_etcd:
        layout = layout_of(cluster)
        yield from (layout.etcd_status, layout.etcd_members, _DISK)
        yield from RECORD_FACTS if layout.tool else ()


def etcd_state(cluster: Cluster, facts_by_host: Mapping[str, Facts]) -> EtcdState:
    """Evaluate the facts of the hosts that could be read."""
    layout = layout_of(cluster)
    read = {host.name: facts_by_host[host.name] for host in cluster.etcd_members if host.name in facts_by_host}
    members = {name: facts[layout.etcd_status] for name, facts in read.items()}
    silent = (name for name, member in members.items() if member is None)
    return EtcdState(
        members={host.name: members.get(host.name) for host in cluster.etcd_members},
        late_members=tuple(name for name in silent if is_running(cluster, read[name], etcd.UNIT)),
        stale_member_lists=divergent_hosts(
            {name: [member.id for member in facts[layout.etcd_members]] for name, facts in read.items()}
        ),
        non_members=_non_members(cluster, read),
        with_data=tuple(name for name, facts in read.items() if facts.get(HAS_DATA, False)),
        disks={name: facts[_DISK] for name, facts in read.items()},
        emptied=emptied_members(cluster, facts_by_host) if layout.tool else {},
        rejoin={host.name: layout.rejoin_advice(cluster, host) for host in cluster.etcd_members},
    )


def _non_members(cluster: Cluster, read: Mapping[str, Facts]) -> tuple[str, ...]:
    layout = layout_of(cluster)
    views = {
        name: (member, facts[layout.etcd_members] if member.leader == member.member else ())
        for name, facts in read.items()
        if (member := facts[layout.etcd_status])
    }
    current = current_list(cluster, views)
    urls = {url for member in current for url in member.peer_urls}
    if not urls or (layout.tool and urls - {*map(etcd.peer_url, cluster.etcd_members)}):
        return ()  # another tool's members may have DNS names, or addresses in another network
    ids = {member.cluster for member, listed in views.values() if listed == current}
    strangers = {name for name, (member, _) in views.items() if member.cluster not in ids}
    return tuple(h.name for h in cluster.etcd_members if h.name in strangers or etcd.peer_url(h) not in urls)
