"""The hosts of a cluster that its inventory lacks, and that a renewal or a rotation would leave behind."""

from collections.abc import Mapping, Sequence
from typing import Any

from kbootstrap.components.etcd.members import MEMBER_FACTS, members
from kbootstrap.components.etcd.unknown_hosts import NODES, api_nodes
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.records.record import holds_record


def membership_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `unlisted_hosts` needs from a host."""
    return (*MEMBER_FACTS, *((NODES,) if host.is_control_plane else ())) if holds_record(host) else ()


def unlisted_hosts(cluster: Cluster, facts: Mapping[str, Facts]) -> list[Problem]:
    """Report the nodes and etcd members that the inventory lacks, as far as the API and etcd respond."""
    facts = {name: facts for name, facts in facts.items() if holds_record(cluster.host(name))}
    names = {node.name for node in api_nodes(cluster, facts)} | {member.host for member in members(cluster, facts)}
    return [
        Problem.of(
            name,
            "host-not-in-inventory",
            "is in the cluster, but not in this inventory",
            Advice("add it, or use the current inventory; if it is lost permanently: {}", f"node remove {name} --gone"),
        )
        for name in sorted(names - {host.name for host in cluster.hosts})
    ]
