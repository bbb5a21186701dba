"""The cluster that remains after hosts are removed."""

from collections.abc import Collection
from dataclasses import replace

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.yaml.edit_hosts import text_without_hosts


def cluster_without(cluster: Cluster, without: Collection[str]) -> Cluster:
    """Remove hosts from the cluster and from the inventory text that backups contain. Raises InvalidInput."""
    names = {host.name for host in cluster.hosts}
    if unknown := sorted(set(without) - names):
        raise InvalidInput(f"no host is named {', '.join(unknown)}", hint=f"hosts: {', '.join(sorted(names))}")
    left = replace(cluster, hosts=tuple(host for host in cluster.hosts if host.name not in without))
    if not left.etcd_members or not left.control_planes:
        raise InvalidInput(
            f"without {', '.join(without)}, no control-plane host or no etcd host is left",
            hint="to recover a completely lost cluster from a backup: `kbootstrap restore`",
        )
    return replace(left, inventory=text_without_hosts(cluster.inventory, without))


def with_stacked_etcd(cluster: Cluster, without: Collection[str]) -> Cluster:
    """The cluster with the etcd role moved to the control plane if `without` has all etcd hosts; else unchanged.

    This is what the inventory means once these hosts are deleted from it. They stay in the result, possibly without a
    role, so that `up` can move their members.
    """
    staying = {host.name for host in cluster.control_planes} - {*without}
    if not staying or any(host.name not in without for host in cluster.etcd_members):
        return cluster
    hosts = (
        replace(host, roles=host.roles | {Role.ETCD} if host.name in staying else host.roles - {Role.ETCD})
        for host in cluster.hosts
    )
    return replace(cluster, hosts=tuple(hosts))
