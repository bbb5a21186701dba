"""What the cluster has and the inventory has not: members of etcd and nodes whose hosts left it, or moved."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.etcd import ListedMember
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.nodes import KubeNodes
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.membership import Member, quorum
from kbootstrap.workflows.converge.members import way_back, way_out, way_out_of_role
from kbootstrap.workflows.hosts.etcd import HAS_DATA, STATUS, member_list, members

NODES = KubeNodes()
"""What has to be read of every control-plane host, and `hosts.etcd.LOOK` of every host, to know them."""


def require_own_members(cluster: Cluster, seen: Mapping[str, Facts], emit: Sink) -> None:
    """Names all members and nodes that no host of the inventory has, and how they are taken out.

    Raises PreflightFailed where etcd has no quorum without them or looks for a member at another address, and
    where a node has lost its role.
    """
    _require_addresses(cluster, seen, emit)
    voters, outside = _members(cluster, seen)
    inside = [member for member in voters if member not in outside]
    if voters and len(inside) < quorum(len(voters)):
        names = " ".join(member.host for member in outside)
        raise PreflightFailed(
            f"etcd needs {quorum(len(voters))} of its {len(voters)} members, and the inventory has the hosts of"
            f" {len(inside)}: it lacks {names}; nothing was changed",
            hint=way_back(names),
        )
    outsiders = _described(cluster, outside, seen)
    if former := [host.name for host in cluster.hosts if host.name in outsiders]:
        raise PreflightFailed(
            "hosts would keep running pods without a role that makes them nodes; nothing was changed",
            [Problem(f"{name} is a node of the cluster", hint=way_out_of_role(name)) for name in former],
        )
    for name, what in outsiders.items():
        emit(Note(f"{name} is {what} of the cluster, and not in the inventory: {way_out(name)}", level="warning"))


def require_quorum_meanwhile(cluster: Cluster, seen: Mapping[str, Facts], plan: Plan) -> None:
    """Raises PreflightFailed when members restart, and etcd then needs some of which nobody knows how they are."""
    voters, outside = _members(cluster, seen)
    restarting = sorted(
        {task.host for task in plan.tasks for change in task.changes if change.disrupts and etcd.UNIT in change.title}
    )
    if outside and restarting and len(voters) - len(outside) - 1 < quorum(len(voters)):
        names = " ".join(member.host for member in outside)
        raise PreflightFailed(
            f"etcd restarts on {', '.join(restarting)}, and needs members on no host of the inventory meanwhile:"
            f" {names}; nothing was changed",
            hint="; ".join(way_out(member.host) for member in outside),
        )


def moved(cluster: Cluster, seen: Mapping[str, Facts]) -> Iterator[tuple[Host, ListedMember]]:
    """Hosts whose members etcd looks for at another address than the inventory's."""
    hosts = [host for host in cluster.etcd_members if host.name in seen]
    listed = member_list(cluster, seen)
    addresses = {url for member in listed for url in member.peer_urls}
    for host in hosts:
        member = _own(host, seen[host.name], listed)
        if member is not None and etcd.peer_url(host) not in addresses:
            yield host, member


def wrong_address(host: Host, member: ListedMember) -> Problem:
    """What is wrong with one of these, and the way to its new address."""
    return Problem(
        f"{host.name}: etcd has its member at {', '.join(member.peer_urls)}, the inventory at {etcd.peer_url(host)}",
        hint=f"`kbootstrap node replace {host.name} --force` takes it out, and in again at the new address; change the"
        " address of one host at a time",
    )


def _require_addresses(cluster: Cluster, seen: Mapping[str, Facts], emit: Sink) -> None:
    voters, _ = _members(cluster, seen)
    found = list(moved(cluster, seen))
    if found and len(voters) > 1:
        problems = [wrong_address(host, member) for host, member in found]
        raise PreflightFailed("etcd would lose members; nothing was changed", problems)
    for host, member in found:  # nobody looks for the only one, until another comes
        update = f"etcdctl member update {member.id:x} --peer-urls={etcd.peer_url(host)}"
        emit(Note(f"its etcd member has another address; before others join it: {update}", host.name, "warning"))


def _own(host: Host, facts: Facts, listed: Sequence[ListedMember]) -> ListedMember | None:
    """The member whose data the host has: by what it says itself, else by its name."""
    if not facts[HAS_DATA]:
        return None
    status = facts[STATUS]
    return next((one for one in listed if (one.id == status.member if status else one.name == host.name)), None)


def _members(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[list[Member], list[Member]]:
    """Who votes in etcd; and who belongs to it without a host in the inventory."""
    hosts = {host.name for host in cluster.hosts}
    there = members(cluster, seen)
    return [member for member in there if not member.learner], [member for member in there if member.host not in hosts]


def _described(cluster: Cluster, outside: Collection[Member], seen: Mapping[str, Facts]) -> dict[str, str]:
    """What each outsider is, by name."""
    views = (seen[host.name][NODES] for host in cluster.control_planes if host.name in seen)
    view = next(filter(None, views), None)
    nodes = {node.name for node in view.nodes} - {host.name for host in cluster.nodes} if view else set()
    found = {member.host: "an etcd member" for member in outside}
    return found | {name: f"{found[name]} and a node" if name in found else "a node" for name in sorted(nodes)}
