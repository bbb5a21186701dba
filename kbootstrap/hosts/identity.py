"""Decide which cluster the hosts belong to, and which of them are not what the inventory says. Pure logic."""

import uuid
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.inventory import holder_lines
from kbootstrap.facts.installed.membership import Membership
from kbootstrap.grouping import NAMED, grouped, named
from kbootstrap.hosts.lost import is_removable, lost_host_advice
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.forks import Lineage, describe_line, line_of

WRONG_HOST = "wrong-host"
_DERIVED = "5"
"""The version of a UUID that is a digest."""
_MOVE = "correct its address; to move a host between clusters, see `kbootstrap manual operations cluster-identity`"


@dataclass(frozen=True, slots=True)
class ClusterIdentity:
    """A cluster's ID, which is empty if all hosts are bare, its name, and its earlier names, the latest first."""

    id: str = ""
    name: str = ""
    former_names: tuple[str, ...] = ()
    forks: Lineage | None = None
    """None if no control-plane or etcd host that was read belongs to the cluster yet."""

    @property
    def is_derived(self) -> bool:
        """Whether the cluster is older than its ID, which was then derived from its keys."""
        return self.id[14:15] == _DERIVED


@dataclass(frozen=True, slots=True)
class Identification:
    """The hosts' cluster, and the problem of each host whose address leads to another machine."""

    identity: ClusterIdentity
    mismatches: Mapping[str, Problem] = field(default_factory=dict)
    is_other_cluster: bool = False
    """Whether the mismatches include all installed control-plane and etcd hosts that were read."""


def identify(cluster: Cluster, facts: Mapping[str, Facts], renamed_from: str = "") -> Identification:
    """Compare the inventory with the hosts' MEMBERSHIP_FACTS. A bare host matches any inventory."""
    hosts = {host.name: Membership.of(facts[host.name]) for host in cluster.hosts if host.name in facts}
    installed = {
        name: recorded
        for name, recorded in hosts.items()
        if recorded.cluster_names or recorded.host_names or recorded.keys
    }
    accepted, holders = {cluster.name, renamed_from}, holder_lines(cluster)
    candidates = {
        name: recorded for name, recorded in installed.items() if accepted & {*(recorded.cluster_names or accepted)}
    }
    references = _references(cluster, candidates)
    mismatches = {}
    for name, membership in installed.items():
        others = [other for other in references if agreement(membership, hosts[other], holders.values()) < 0]
        if name not in candidates:
            mismatches[name] = _other_name(cluster, name, membership, [hosts[other] for other in references])
        elif others:
            message = f"belongs to another cluster than {others[0]}: their cluster IDs or CAs differ"
            mismatches[name] = Problem.of(name, "wrong-cluster", message, _MOVE + _if_lost(cluster, name))
        elif name not in (membership.host_names or [name]):
            mismatches[name] = _other_host(cluster, name, membership.host_names[0])
    forks = agreed_lineage(cluster, {name: hosts[name] for name in candidates if name not in mismatches})
    for name, membership in candidates.items():
        if name not in mismatches and not is_of_line(cluster.host(name), membership, forks):
            theirs = line_of(membership.stored.forks if membership.stored else ())
            message = f"belongs to {describe_line(theirs)}, and the other hosts to {describe_line(line_of(forks))}"
            mismatches[name] = Problem.of(name, "wrong-cluster", message, _MOVE + _if_lost(cluster, name))
    own = [hosts[name] for name in dict.fromkeys((*references, *candidates)) if name not in mismatches]
    deciding = installed.keys() & holders.keys()
    is_other = bool(deciding) and deciding <= mismatches.keys()
    return Identification(replace(_identity(cluster.name, own, renamed_from), forks=forks), mismatches, is_other)


def agreement(host: Membership, other: Membership, holders: Collection[str] = ()) -> float:
    """Return a positive number if two hosts are of one cluster, a negative one if not, and 0 if nothing tells.

    Unless their IDs are equal, each file has a vote: one may be damaged, and two clusters may share a supplied CA.
    `holders` is the inventory's list of control-plane and etcd hosts.
    """
    if host is other or (host.stored and other.stored and host.stored.id == other.stored.id):
        return 1
    votes = [
        not {*host.keys[path], *host.rotated_keys}.isdisjoint({*other.keys[path], *other.rotated_keys})
        for path in host.keys.keys() & other.keys.keys()
    ]
    if holders and host.inventory_hosts:
        votes.append(not host.inventory_hosts.isdisjoint(other.inventory_hosts or holders))
    return votes.count(True) - votes.count(False) - (1.5 if host.stored and other.stored else 0)


def derived_id(name: str, host: Membership) -> str:
    """Return the ID of a cluster that has none yet. All runs derive the same one until it is stored."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, " ".join((name, *(ids[0] for ids in host.keys.values())))))


def refusal(problems: Iterable[Problem]) -> PreflightFailed:
    """Return the error for hosts that are not what the inventory says."""
    groups = grouped(problems, lambda problem: (problem.code or "", problem.message))
    merged = [Problem.of(named(problem.where for problem in same), *key, same[0].hint) for key, same in groups.items()]
    message = "the inventory does not match the identity of the hosts"
    return PreflightFailed(message, merged, code=merged[0].code)


def as_failure(problem: Problem) -> PreflightFailed:
    """Return a mismatch as the reason why its host cannot be used."""
    failure = PreflightFailed(problem.message, hint=problem.hint, code=problem.code)
    failure.host = problem.where
    return failure


def _references(cluster: Cluster, hosts: Mapping[str, Membership]) -> list[str]:
    """Return the host that most others agree with, preferably of the control plane; several if clusters are tied."""
    roles = (cluster.control_planes, cluster.etcd_members, cluster.hosts)
    names = next(filter(None, ([host.name for host in role if host.name in hosts] for role in roles)), [])[:NAMED]

    def support(name: str) -> tuple[bool, int, int]:
        agreeing = {other for other, membership in hosts.items() if agreement(membership, hosts[name]) > 0}
        return any(other in hosts[other].host_names for other in agreeing), len(agreeing & {*names}), len(agreeing)

    ranks = grouped(names, support)
    best = ranks[max(ranks)] if ranks else []
    return [name for name in best if name == best[0] or agreement(hosts[name], hosts[best[0]]) < 0]


def _identity(name: str, hosts: list[Membership], renamed_from: str) -> ClusterIdentity:
    if not hosts:
        return ClusterIdentity(name=name)
    stored = [host.stored for host in hosts if host.stored]
    ids = grouped(stored, lambda identity: identity.id)
    renamed = [renamed_from] if any(renamed_from in host.cluster_names for host in hosts) else []
    former = dict.fromkeys((*renamed, *(old for identity in stored for old in identity.former_names)))
    cluster_id = (
        max(ids, key=lambda candidate: len(ids[candidate])) if ids else derived_id(next(iter(renamed), name), hosts[0])
    )
    return ClusterIdentity(cluster_id, name, tuple(old for old in former if old != name))


def _other_name(cluster: Cluster, name: str, host: Membership, references: list[Membership]) -> Problem:
    actual = host.cluster_names[0]
    hint: str
    if host.stored and cluster.name in host.stored.former_names:
        hint = f"{cluster.name} was renamed: set `cluster.name` to {actual}"
    elif any(agreement(host, reference) > 0 for reference in references):
        hint = Advice("if it has missed the cluster's renaming: {}", ("up", "--rename-from", actual)) + f"; or {_MOVE}"
    elif references:
        hint = _MOVE + _if_lost(cluster, name)
    else:  # no advised command: a program that follows it would rename the wrong cluster
        hint = "correct `cluster.name` or the addresses"
        if layout_of(cluster).supports("up"):
            hint += f"; to rename that cluster, run `up` with --rename-from {actual}"
    return Problem.of(name, "wrong-cluster", f"belongs to the cluster {actual}, not to {cluster.name}", hint)


def _if_lost(cluster: Cluster, name: str) -> str:
    if not layout_of(cluster).supports("node remove"):
        return ""
    if is_removable(cluster, [name]):
        text = "; if this cluster has lost the host, {} does not touch the machine that has its address now"
        return Advice(text, ("node", "remove", name, "--gone"))
    return "; if this cluster has lost the host: " + lost_host_advice(cluster, [name])


def _other_host(cluster: Cluster, name: str, actual: str) -> Problem:
    host = cluster.host(name)
    hint = "correct the addresses in the inventory"
    if all(other.name != actual for other in cluster.hosts):
        hint = f"name it {actual} in the inventory; to rename a host, see `kbootstrap manual nodes rename-a-host`"
    return Problem.of(name, "wrong-host", f"the machine at {host.ssh_address or host.address} is {actual}", hint)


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
