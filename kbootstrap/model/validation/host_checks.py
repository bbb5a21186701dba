"""Consistency checks for an inventory's hosts: roles, etcd members, addresses, groups and jump hosts."""

from collections.abc import Iterable, Iterator

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.host_patterns import absent, members
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.resolve import ALL, JumpLoop, jumps
from kbootstrap.model.validation.finding import Finding
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.values.cidrs import unusable

MOST_ETCD_MEMBERS = 7
"""The maximum that etcd recommends: more members slow down every write."""

_SHOWN = 8
"""The maximum number of names in a hint."""


def roles(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that there is a control plane and that every host has a role."""
    if not cluster.control_planes:
        hint = "three hosts with roles: [control-plane] survive the loss of any one"
        yield Finding(("hosts",), "no host has the role control-plane", hint)
    for host in cluster.hosts:
        if not host.roles:
            hint = "control-plane, worker, etcd or load-balancer, here or in one of its groups"
            yield Finding(("hosts", host.name), "this host has no role", hint)


def etcd_members(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that the etcd member count is odd: an even count adds a failure source but no fault tolerance."""
    names = [host.name for host in cluster.etcd_members]
    count = len(names)
    survived = (count - 1) // 2
    if count and count % 2 == 0:
        where = (
            "hosts with the role etcd"
            if cluster.etcd_members != cluster.control_planes
            else "control-plane hosts, each with etcd on it"
        )
        reason = (
            f"an even number of etcd members: {count} survive the loss of {survived or 'none'}, "
            f"just like {count - 1}, with one more that can fail"
        )
        hint = f"{where}: {', '.join(names)}; use {count - 1} or {count + 1}"
        yield Finding(("hosts",), reason, hint)
    if count > MOST_ETCD_MEMBERS:
        hint = f"etcd recommends at most {MOST_ETCD_MEMBERS}: more members slow down every write"
        yield Finding(("hosts",), f"{count} etcd members are more than recommended", hint, warning=True)


def addresses(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that every host has a unique, usable address."""
    owners: dict[object, str] = {}
    logins: dict[object, str] = {}
    for host in cluster.hosts:
        where = ("hosts", host.name, "address")
        reason = unusable(host.address)
        if reason:
            yield Finding(where, f"{host.address} cannot be a host's address: {reason}")
        owner = owners.setdefault(host.address, host.name)
        if owner != host.name:
            yield Finding(where, f"{host.address} is already the address of {owner}")
            continue
        login = (host.ssh_address or str(host.address), host.ssh.port, host.ssh.jump)
        owner = logins.setdefault(login, host.name)
        if owner != host.name:
            message = f"{login[0]} port {host.ssh.port} is already the SSH address of {owner}"
            yield Finding(("hosts", host.name, "ssh_address"), message)


def names(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that no host is named localhost."""
    if any(host.name == "localhost" for host in cluster.hosts):
        yield Finding(("hosts", "localhost"), "'localhost' is every machine's own name", "give it another name")


def group_members(inventory: Inventory, _cluster: Cluster) -> Iterator[Finding]:
    """Check that groups name only existing hosts."""
    for group_name, group in inventory.groups.items():
        where = ("groups", group_name, "hosts")
        if group_name == ALL and group.hosts:
            yield Finding(where, f"the group {ALL!r} contains every host", "remove `hosts`")
            continue
        for index, pattern in enumerate(group.hosts):
            if pattern not in inventory.hosts and not members([pattern], inventory.hosts):
                better = did_you_mean(pattern, inventory.hosts)
                hint = f"did you mean {better!r}?" if better else f"hosts: {_some(inventory.hosts)}"
                yield Finding((*where, index), f"{pattern!r} is not a host in this inventory", hint)
            elif missing := absent(pattern, inventory.hosts):
                message = f"{pattern!r} includes hosts that are not in this inventory: {_some(missing)}"
                yield Finding((*where, index), message, "add them under `hosts`, or narrow the range", warning=True)
        if group_name != ALL and not group.hosts:
            yield Finding(("groups", group_name), "this group has no hosts", warning=True)


def jump_hosts(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that no host is reached through itself."""
    by_name = {host.name: host for host in cluster.hosts}
    for host in cluster.hosts:
        try:
            jumps(host, by_name)
        except JumpLoop as loop:
            message = f"the jump hosts form a loop: {loop}"
            yield Finding(("hosts", host.name, "ssh", "jump"), message, "one of them must be reached directly")
            return


def nodes(inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Warn about labels and taints on hosts that run no kubelet."""
    for host in cluster.hosts:
        entry = inventory.hosts[host.name]
        for key in ("labels", "taints"):
            if getattr(entry, key) and host.roles and not host.is_node:
                hint = f"this host is not a Kubernetes node: it has only the role {', '.join(sorted(host.roles))}"
                yield Finding(("hosts", host.name, key), f"{key} have no effect here", hint, warning=True)


def _some(names: Iterable[str]) -> str:
    names = list(names)
    return ", ".join(names[:_SHOWN]) + (", …" if len(names) > _SHOWN else "")
