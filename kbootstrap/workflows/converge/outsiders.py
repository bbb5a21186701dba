"""etcd members and nodes whose hosts were removed from the inventory or changed their address."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.etcd import ListedMember
from kbootstrap.facts.kubernetes.nodes import KubeNodes
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import Member, quorum
from kbootstrap.workflows.converge.members import way_back, way_out, way_out_of_role
from kbootstrap.workflows.hosts.etcd import HAS_DATA, STATUS, member_list, members

NODES = KubeNodes()
"""The fact to read from every control-plane host, in addition to `hosts.etcd.LOOK` from every host."""


def require_own_members(cluster: Cluster, seen: Mapping[str, Facts], emit: Sink) -> None:
    """Warn about members and nodes that are not in the inventory, and explain how to remove them.

    Raises PreflightFailed if etcd has no quorum without them, if a member is registered at a different address, or
    if a node has lost its role.
    """
    _require_addresses(cluster, seen, emit)
    voters, outside = _members(cluster, seen)
    inside = [member for member in voters if member not in outside]
    if voters and len(inside) < quorum(len(voters)):
        names = " ".join(member.host for member in outside)
        raise PreflightFailed(
            f"etcd needs {quorum(len(voters))} of its {len(voters)} members, but the inventory has only"
            f" {len(inside)}: it lacks {names}; nothing was changed",
            hint=way_back(names),
        )
    outsiders = _describe_unknown(cluster, outside, seen)
    if former := [host.name for host in cluster.hosts if host.name in outsiders]:
        raise PreflightFailed(
            "hosts would keep running pods without a role that makes them nodes; nothing was changed",
            [Problem(f"{name} is a node of the cluster", hint=way_out_of_role(name)) for name in former],
        )
    for name, what in outsiders.items():
        emit(Note(f"{name} is {what} of the cluster but not in the inventory: {way_out(name)}", level="warning"))


def require_quorum_meanwhile(cluster: Cluster, seen: Mapping[str, Facts], plan: Plan) -> None:
    """Raise PreflightFailed if restarting a member would make the quorum depend on members outside the inventory."""
    voters, outside = _members(cluster, seen)
    restarting = sorted(
        {task.host for task in plan.tasks for change in task.changes if change.disrupts and etcd.UNIT in change.title}
    )
    if outside and restarting and len(voters) - len(outside) - 1 < quorum(len(voters)):
        names = " ".join(member.host for member in outside)
        raise PreflightFailed(
            f"etcd restarts on {', '.join(restarting)}, and its quorum would depend on members outside the inventory:"
            f" {names}; nothing was changed",
            hint="; ".join(way_out(member.host) for member in outside),
        )


def moved(cluster: Cluster, seen: Mapping[str, Facts]) -> Iterator[tuple[Host, ListedMember]]:
    """Yield the hosts whose etcd peer address differs from the inventory's, with their members."""
    hosts = [host for host in cluster.etcd_members if host.name in seen]
    listed = member_list(cluster, seen)
    addresses = {url for member in listed for url in member.peer_urls}
    for host in hosts:
        member = _member_of(host, seen[host.name], listed)
        if member is not None and etcd.peer_url(host) not in addresses:
            yield host, member


def wrong_address(host: Host, member: ListedMember) -> Problem:
    """Describe a member whose peer address differs from the inventory's, and how to move it."""
    return Problem(
        f"{host.name}: its etcd member is at {', '.join(member.peer_urls)}, the inventory has {etcd.peer_url(host)}",
        hint=f"`kbootstrap node replace {host.name} --force` removes it and adds it at the new address; change the"
        " address of one host at a time",
    )


def _require_addresses(cluster: Cluster, seen: Mapping[str, Facts], emit: Sink) -> None:
    voters, _ = _members(cluster, seen)
    found = list(moved(cluster, seen))
    if found and len(voters) > 1:
        problems = [wrong_address(host, member) for host, member in found]
        raise PreflightFailed("etcd would lose members; nothing was changed", problems)
    for host, member in found:  # a single member's peer URL is unused until another joins
        update = f"etcdctl member update {member.id:x} --peer-urls={etcd.peer_url(host)}"
        emit(Note(f"its etcd member has a different address; before adding members: {update}", host.name, "warning"))


def _member_of(host: Host, facts: Facts, listed: Sequence[ListedMember]) -> ListedMember | None:
    """Find the member whose data the host has: by the ID that it reports, otherwise by name."""
    if not facts[HAS_DATA]:
        return None
    status = facts[STATUS]
    return next(
        (member for member in listed if (member.id == status.member if status else member.name == host.name)), None
    )


def _members(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[list[Member], list[Member]]:
    """Return the voting members, and the members whose host is not in the inventory."""
    hosts = {host.name for host in cluster.hosts}
    current = members(cluster, seen)
    return [member for member in current if not member.learner], [
        member for member in current if member.host not in hosts
    ]


def _describe_unknown(cluster: Cluster, outside: Collection[Member], seen: Mapping[str, Facts]) -> dict[str, str]:
    """Describe each unknown member or node, keyed by name."""
    views = (seen[host.name][NODES] for host in cluster.control_planes if host.name in seen)
    view = next(filter(None, views), None)
    nodes = {node.name for node in view.nodes} - {host.name for host in cluster.nodes} if view else set()
    found = {member.host: "an etcd member" for member in outside}
    return found | {name: f"{found[name]} and a node" if name in found else "a node" for name in sorted(nodes)}
