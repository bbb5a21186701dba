"""Advice on etcd members and nodes whose hosts are not in the inventory."""

from collections.abc import Collection

from kbootstrap.components.control_plane import etcd
from kbootstrap.errors import Advice, Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import Member

SET_DATA_ASIDE = f"systemctl stop {etcd.UNIT} && mv {etcd.DATA}/member $(mktemp -d -p {etcd.DATA})"
"""The shell command that lets a host with the data of a former etcd cluster join as a new member."""


def recover_command(without: Collection[str]) -> str:
    """Return the command that recovers from a lost quorum without these hosts, quoted for a message."""
    return Advice("{}", " --without ".join(("recover", *without)))


def unknown_members(cluster: Cluster, members: Collection[Member]) -> list[Problem]:
    """Report etcd members that the inventory lacks. Their health is unknown, and one that is down blocks new ones."""
    known = {host.name for host in cluster.hosts}
    return [
        Problem(f"etcd member {member.host} is not an etcd host in the inventory", hint=removal_hint(member.host))
        for member in members
        if member.host not in known
    ]


def removal_hint(names: str) -> str:
    """Return a hint for removing hosts that are no longer in the inventory from the cluster."""
    return Advice("{} removes it; if its host is still running: ", f"node remove {names} --gone") + readd_hint(names)


def readd_hint(names: str) -> str:
    """Return a hint for removing and resetting running hosts that are no longer in the inventory."""
    return Advice(f"add {names} back to the inventory, then run {{}}", f"node remove {names}")


def role_change_hint(name: str) -> str:
    """Return a hint for a host that stops being a node but stays in the inventory."""
    text = f"restore the previous roles of {name}; to change them, drain and reset it with {{}} first"
    return Advice(text, ("node", "remove", name))
