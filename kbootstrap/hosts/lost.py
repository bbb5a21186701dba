"""The advice for hosts that are lost permanently."""

from collections.abc import Collection, Mapping, Sequence

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.etcd.members import HAS_DATA, member_list, read_members
from kbootstrap.errors import Advice
from kbootstrap.facts.fact import read_facts
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.transport.connection import Connection


def is_removable(cluster: Cluster, names: Collection[str]) -> bool:
    """Whether an odd number of etcd members, a control plane and any tier of load balancers remain without `names`."""
    members, control_planes, balancers = (
        sum(host.name not in names for host in hosts)
        for hosts in (cluster.etcd_members, cluster.control_planes, cluster.load_balancers)
    )
    return bool(members % 2 and control_planes and (balancers or not cluster.load_balancers))


def lacks_apiservers(cluster: Cluster, connections: Mapping[str, Connection]) -> bool:
    """Whether control-plane hosts can be read, and none of them has an apiserver yet."""
    state = layout_of(cluster).state(kube_apiserver.UNIT)
    hosts = [connections[host.name] for host in cluster.control_planes if host.name in connections]
    return bool(hosts) and not any(read_facts(host, (state,))[state].loaded for host in hosts)


def lost_host_advice(
    cluster: Cluster, names: Sequence[str], connections: Mapping[str, Connection] | None = None
) -> Advice:
    """Return the commands that this cluster admits after the loss of these hosts.

    With `connections`, it follows etcd's actual state, which differs after a recovery or in an unfinished operation.
    """
    members = sum(host.name not in names for host in cluster.etcd_members)
    machines = f"provide a freshly installed machine for {', '.join(names)}, then run {{}}"
    if not members or all(host.name in names for host in cluster.control_planes):
        return Advice(machines, "restore")
    has_quorum = False
    if connections and members < len(cluster.etcd_members):
        host_facts = read_members(cluster, connections)
        has_quorum = bool(member_list(cluster, host_facts))
        members -= sum(not facts[HAS_DATA] for name, facts in host_facts.items() if cluster.host(name).is_etcd)
        if not (members or has_quorum):
            return Advice(machines, "up")
    if not has_quorum and members < quorum(len(cluster.etcd_members)):
        without = (word for name in names for word in ("--without", name))
        return Advice("{} restores etcd's quorum", ("recover", *without))
    advice = Advice(machines, ("node", "replace", *names))
    if is_removable(cluster, names) and not (connections and lacks_apiservers(cluster, connections)):
        advice += Advice("; without one, {}", ("node", "remove", *names, "--gone"))
    return advice
