"""Consistency checks for an inventory's hosts: roles, etcd members, addresses, groups and jump hosts."""

from collections.abc import Collection, Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import MAX_NODE_NAME, Cluster
from kbootstrap.model.host_patterns import members, missing_names
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.resolve import ALL, JumpLoop, jumps
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.values.cidrs import unusable_reason

MAX_ETCD_MEMBERS = 7
"""The maximum that etcd recommends: more members slow down every write."""

_SHOWN = 8
"""The maximum number of names in a hint."""


def check_roles(cluster: Cluster) -> Iterator[Problem]:
    """Check that there are a control plane and a worker, and that every host has a role."""
    if not cluster.control_planes:
        hint = "three hosts with roles: [control-plane] survive the loss of any one"
        yield Problem.at(("hosts",), "no host has the role control-plane", hint)
    elif not any(host.is_worker or not host.roles for host in cluster.hosts):
        hint = "add a host with roles: [worker], or give the control-plane hosts that role too"
        yield Problem.at(("hosts",), "no host has the role worker, so no application's pod can run", hint, warning=True)
    for host in cluster.hosts:
        if not host.roles:
            hint = "set `roles` on the host or one of its groups: control-plane, worker, etcd or load-balancer"
            yield Problem.at(("hosts", host.name), "this host has no role", hint)


def check_etcd_members(cluster: Cluster) -> Iterator[Problem]:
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
        if cluster.etcd_members == cluster.control_planes and len(cluster.hosts) > count:
            hint += ", or give the role etcd to three hosts, which may have other roles too"
        yield Problem.at(("hosts",), reason, hint)
    if count == 1 and len(cluster.control_planes) > 1:
        hint = "once a host has the role etcd, only hosts with that role run a member: give it to three"
        yield Problem.at(("hosts",), f"etcd runs only on {names[0]}, so the API fails with it", hint, warning=True)
    if count > MAX_ETCD_MEMBERS:
        hint = f"etcd recommends at most {MAX_ETCD_MEMBERS}: more members slow down every write"
        yield Problem.at(("hosts",), f"{count} etcd members are more than recommended", hint, warning=True)


def check_addresses(cluster: Cluster) -> Iterator[Problem]:
    """Check that every host has a unique, usable address."""
    owners: dict[object, str] = {}
    logins: dict[object, str] = {}
    for host in cluster.hosts:
        where = ("hosts", host.name, "address")
        reason = unusable_reason(host.address)
        if reason:
            yield Problem.at(where, f"{host.address} cannot be a host's address: {reason}")
        owner = owners.setdefault(host.address, host.name)
        if owner != host.name:
            yield Problem.at(where, f"{host.address} is already the address of {owner}")
            continue
        login = (host.ssh_address or str(host.address), host.ssh.port, host.ssh.jump)
        owner = logins.setdefault(login, host.name)
        if owner != host.name:
            message = f"{login[0]} port {host.ssh.port} is already the SSH address of {owner}"
            yield Problem.at(("hosts", host.name, "ssh_address"), message)


def check_names(cluster: Cluster) -> Iterator[Problem]:
    """Check that no host is named localhost, and that names fit into certificates and backup IDs."""
    if any(host.name == "localhost" for host in cluster.hosts):
        yield Problem.at(("hosts", "localhost"), "'localhost' is every machine's own name", "give it another name")
    for host in cluster.nodes:
        if len(host.name) > MAX_NODE_NAME:
            message = f"a node's name can have {MAX_NODE_NAME} characters at most, to fit into its certificate"
            yield Problem.at(("hosts", host.name), message, "shorten it; `ssh_address` can have the full name")
    in_ids: dict[str, str] = {}
    for host in cluster.etcd_members:
        if (other := in_ids.setdefault(host.name.replace(".", "-"), host.name)) != host.name:
            message = f"its backups would have the IDs of those of {other}, in which dots become hyphens"
            yield Problem.at(("hosts", host.name), message, "give it another name")


def check_group_members(inventory: Inventory) -> Iterator[Problem]:
    """Check that groups name only existing hosts."""
    for group_name, group in inventory.groups.items():
        where = ("groups", group_name, "hosts")
        if group_name == ALL and group.hosts:
            yield Problem.at(where, f"the group {ALL!r} contains every host", "remove `hosts`")
            continue
        for index, pattern in enumerate(group.hosts):
            if pattern not in inventory.hosts and not members([pattern], inventory.hosts):
                better = did_you_mean(pattern, inventory.hosts)
                hint = f"did you mean {better!r}?" if better else f"hosts: {_abbreviate(inventory.hosts)}"
                yield Problem.at((*where, index), f"{pattern!r} is not a host in this inventory", hint)
            elif missing := missing_names(pattern, inventory.hosts):
                message = f"{pattern!r} includes hosts that are not in this inventory: {_abbreviate(missing)}"
                yield Problem.at((*where, index), message, "add them under `hosts`, or narrow the range", warning=True)
        if group_name != ALL and not group.hosts:
            yield Problem.at(("groups", group_name), "this group has no hosts", warning=True)


def check_jump_hosts(cluster: Cluster) -> Iterator[Problem]:
    """Check that no host is reached through itself."""
    by_name = {host.name: host for host in cluster.hosts}
    for host in cluster.hosts:
        try:
            jumps(host, by_name)
        except JumpLoop as loop:
            message = f"the jump hosts form a loop: {loop}"
            yield Problem.at(("hosts", host.name, "ssh", "jump"), message, "one of them must be reached directly")
            return


def check_node_settings(inventory: Inventory, cluster: Cluster) -> Iterator[Problem]:
    """Warn about labels and taints on hosts that run no kubelet."""
    for host in cluster.hosts:
        entry = inventory.hosts[host.name]
        for key in ("labels", "taints"):
            if getattr(entry, key) and host.roles and not host.is_node:
                hint = f"this host is not a Kubernetes node: it has only the role {', '.join(sorted(host.roles))}"
                yield Problem.at(("hosts", host.name, key), f"{key} have no effect here", hint, warning=True)


def _abbreviate(names: Collection[str]) -> str:
    return ", ".join([*names][:_SHOWN]) + (", …" if len(names) > _SHOWN else "")
