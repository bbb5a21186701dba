"""The state of etcd as reported by its members."""

from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.facts.installed.etcd import EtcdMembers, ListedMember, MemberStatus
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import Script, sh
from kbootstrap.verify.support import queries
from kbootstrap.verify.support.fanout import HostGroup

MAX_ERROR_LENGTH = 200
"""The number of characters to show of a member's error output."""

_BOUNDARY = "-- kbootstrap --"


@dataclass(frozen=True, slots=True)
class EtcdCluster:
    """Each etcd member's view of the member list and its own status, by host."""

    lists: Mapping[str, tuple[ListedMember, ...]]
    statuses: Mapping[str, MemberStatus]
    problems: Mapping[str, str]
    """The error output of members that could not be queried, by host."""

    @property
    def members(self) -> tuple[ListedMember, ...]:
        """The member list of the first member that returned one."""
        return next(iter(self.lists.values()), ())


def query_members(hosts: HostGroup, cluster: Cluster) -> EtcdCluster:
    """Read the member list and status from every etcd member, with etcdctl on its own host."""
    etcdctl = sh(t"{queries.etcdctl(cluster)} --write-out=json")
    # A serializable member list and the member's own status: neither needs a quorum.
    consistency = sh(t" --consistency=s") if layout_of(cluster).etcd_members.local_view else Script()
    script = sh(t"{etcdctl} member list{consistency}; echo; echo '{_BOUNDARY}'; {etcdctl} endpoint status")
    lists, statuses, problems = {}, {}, {}
    for name, output in hosts.run(script, [host.name for host in cluster.etcd_members]).items():
        listed, _, own = output.partition(_BOUNDARY)
        members, status = EtcdMembers(STATUS.etcdctl).value(listed.encode()), STATUS.value(own.encode())
        if members and status:
            lists[name], statuses[name] = members, status
        else:
            problems[name] = output.strip().rpartition("\n")[2][-MAX_ERROR_LENGTH:] or "no response"
    return EtcdCluster(lists, statuses, problems)
