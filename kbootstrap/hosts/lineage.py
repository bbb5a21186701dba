"""Decide which fork the hosts belong to. A fork and its parent have the same name, ID and keys. Pure logic."""

from collections.abc import Mapping

from kbootstrap.facts.installed.membership import Membership
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.forks import Lineage, line_of


def agreed_lineage(cluster: Cluster, hosts: Mapping[str, Membership]) -> Lineage | None:
    """Return the lineage that most control-plane and etcd hosts fit; None if none is a part of the cluster yet.

    Another tool's host is none without an identity: it may have been rebuilt with the keys of a backup.
    """
    holders = {name: own for name, own in hosts.items() if _decides(cluster.host(name))}
    recorded = [own.stored.forks for own in holders.values() if own.stored]
    if not (recorded := recorded or [own.job_forks for own in holders.values() if own.job_forks]):
        return () if any(own.keys for own in holders.values()) and not layout_of(cluster).tool else None
    return max(recorded, key=lambda forks: sum(is_of_line(cluster.host(n), own, forks) for n, own in holders.items()))


def is_of_line(host: Host, membership: Membership, forks: Lineage | None) -> bool:
    """Whether a host belongs to the cluster with this lineage, or was taken over by it and has not recorded that."""
    if forks is None or membership.stored is None or line_of(own := membership.stored.forks) == line_of(forks):
        return True
    if not forks or (own and own[0].began >= forks[0].began):
        return False
    return not _decides(host) or str(host.address) in forks[0].hosts.values()


def _decides(host: Host) -> bool:
    return host.is_control_plane or host.is_etcd
