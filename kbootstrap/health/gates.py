"""The rules of `status` that must hold before a rollout takes a host out of service."""

from collections.abc import Mapping

from kbootstrap.components.daemons import daemons
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.kubernetes.admission import NEW_LEASE
from kbootstrap.health.rules.requests import admission_failures
from kbootstrap.health.rules.units import missing_at_start
from kbootstrap.health.status.outcomes import evidence_facts, outcomes
from kbootstrap.health.status.runtime import start_fact
from kbootstrap.hosts.gather import follow_up, gather_facts_over
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection


def require_writes(cluster: Cluster, connections: Mapping[str, Connection]) -> None:
    """Raise PreflightFailed if writes fail through every apiserver that responds."""
    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    read = gather_facts_over(cluster, hosts, lambda _host: (NEW_LEASE,))
    read = follow_up(cluster, hosts, read, lambda facts: {name: [*evidence_facts(facts[name])] for name in facts})
    results = outcomes(read.seen)
    responses = [response for response in results.writes.values() if response]
    if responses and all(response.error for response in responses):
        raise PreflightFailed("writes fail, so evicted pods would not be replaced", [*admission_failures(results)])


def require_startable(cluster: Cluster, connections: Mapping[str, Connection]) -> None:
    """Raise PreflightFailed if one of these hosts lacks what a daemon that the cluster needs starts with."""
    read = gather_facts_over(cluster, connections, lambda host: (start_fact(cluster, host),)).seen
    problems: list[Problem] = []
    for host in (host for host in cluster.hosts if host.name in read):
        missing = read[host.name][start_fact(cluster, host)]
        needed = (daemon.unit for daemon in daemons(cluster, host) if daemon.unit in missing and not daemon.optional)
        problems += missing_at_start(host.name, {unit: missing[unit] for unit in needed})
    if problems:
        raise PreflightFailed("daemons would not start after a reboot", problems, code="unit-unstartable")
