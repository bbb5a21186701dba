"""Advice on etcd members and nodes whose hosts are not in the inventory."""

from collections.abc import Collection

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.membership import Member


def strangers(cluster: Cluster, there: Collection[Member]) -> list[Problem]:
    """Members on no host of the inventory: nobody can say how they are, and etcd takes no new one if one is silent."""
    known = {host.name for host in cluster.hosts}
    return [
        Problem(f"etcd has a member {member.host}, which is no etcd host of the inventory", hint=way_out(member.host))
        for member in there
        if member.host not in known
    ]


def way_out(names: str) -> str:
    """How hosts leave the cluster that have left the inventory."""
    return f"`kbootstrap node remove {names} --gone` takes it out; if its host still runs: {way_back(names)}"


def way_back(names: str) -> str:
    """The same for hosts that run: they are reset, too."""
    return f"write {names} into the inventory again, then `kbootstrap node remove {names}`"


def way_out_of_role(name: str) -> str:
    """How a host stops being a node, and stays in the inventory."""
    return (
        f"give {name} its former roles again; to change them, drain and reset it with `kbootstrap node remove {name}`"
        " first"
    )
