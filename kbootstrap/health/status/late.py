"""Which answers are only late. On a busy host a timeout proves nothing, so they are asked for again, with patience.

So that `status` stays quick in an outage, a daemon that is known to be stopped or hung is not asked again. Nor is the
API while too few etcd members run.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.daemons import HANGS, daemons
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.health import Health
from kbootstrap.facts.kubernetes.dns import DnsEndpoints
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.objects import ExpectedObjects
from kbootstrap.facts.kubernetes.reach import NO_RESPONSE, KubeletAccess, SecretsError
from kbootstrap.facts.network.dns import ClusterDns, ResolvesOutside
from kbootstrap.facts.system.hangs import Hangs
from kbootstrap.health.status.dns import SERVERS
from kbootstrap.health.status.endpoint import endpoint_facts
from kbootstrap.health.status.outcomes import DRY_RUNS
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import quorum


def late_facts(cluster: Cluster, facts: Mapping[str, Facts], shared: Sequence[Fact[Any]]) -> dict[str, list[Fact[Any]]]:
    """Return the facts to read again, by host. Any control-plane host can read the `shared` ones for all."""
    unanswered = [fact for fact in shared if not any(_is_answered(fact, of_host) for of_host in facts.values())]
    # Queries to the pods of a dead host are lost anyway.
    lost = {name: [*_lost_queries(of_host)] for name, of_host in facts.items() if len(facts) == len(cluster.hosts)}
    late: dict[str, list[Fact[Any]]] = {}
    is_api_down = _lacks_quorum(cluster, facts)
    for name, of_host in facts.items():
        host = cluster.host(name)
        late[name] = [*_daemon_facts(cluster, host, of_host), *lost.get(name, ())]
        if is_api_down:
            of_api = {_apiserver_check(cluster, host), *endpoint_facts(cluster, host)}
            late[name] = [fact for fact in late[name] if fact not in of_api]
        elif host.is_control_plane and _may_serve(cluster, host, of_host):
            late[name] += (*unanswered, *_api_facts(of_host, facts.keys()))
            if any(lost.values()):  # a pod may have been replaced since it was listed
                late[name] += (fact for fact in SERVERS if fact in of_host)
    return late


def _is_answered(fact: Fact[Any], facts: Facts) -> bool:
    """ExpectedObjects and WorkloadReplicas are empty after a failed request. Ready DNS pods have endpoints."""
    if isinstance(fact, ExpectedObjects):
        return fact in facts and facts.get(ApiState(), None) is not None
    if isinstance(fact, DnsEndpoints) and facts.get(fact, None) == {}:
        api = facts.get(ApiState(), None)
        return not (api and api.dns and api.dns.ready)
    return facts.get(fact, None) not in (None, {})


def _lost_queries(facts: Facts) -> Iterator[Fact[Any]]:
    for fact in (fact for fact in facts if isinstance(fact, ClusterDns)):
        if any(response.has_failed and not response.unroutable for response in facts[fact]):
            yield fact
            # The upstream servers may have failed since they were asked.
            yield from (other for other in facts if fact.outside and isinstance(other, ResolvesOutside))


def is_running(cluster: Cluster, facts: Facts, unit: str) -> bool:
    """Whether a host's daemon is active, and not known to hang."""
    is_active = facts[layout_of(cluster).state(unit)].active == "active"
    return is_active and unit not in facts.get(HANGS, Hangs()).current


def _lacks_quorum(cluster: Cluster, facts: Mapping[str, Facts]) -> bool:
    """Whether so many etcd members are stopped or hung that the others cannot elect a leader, and none has one."""
    members = [facts[host.name] for host in cluster.etcd_members if host.name in facts]
    down = sum(not is_running(cluster, of_host, etcd.UNIT) for of_host in members)
    has_leader = any((member := of_host[layout_of(cluster).etcd_status]) and member.leader for of_host in members)
    size = len(cluster.etcd_members)
    return down > 0 and size - down < quorum(size) and not has_leader


def _daemon_facts(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Fact[Any]]:
    """Yield the health checks that timed out, and those of an etcd member that has no leader, as in an election."""
    down = {daemon.health for daemon in daemons(cluster, host) if not is_running(cluster, facts, daemon.unit)}
    yield from (fact for fact in facts if isinstance(fact, Health) and facts[fact].is_late and fact not in down)
    layout = layout_of(cluster)
    if host.is_etcd and is_running(cluster, facts, etcd.UNIT):
        member = facts[layout.etcd_status]
        if not (member and member.leader):
            yield layout.etcd_status
        if member is None:
            yield layout.etcd_members


def _apiserver_check(cluster: Cluster, host: Host) -> Health | None:
    return next((daemon.health for daemon in daemons(cluster, host) if daemon.unit == kube_apiserver.UNIT), None)


def _may_serve(cluster: Cluster, host: Host, facts: Facts) -> bool:
    """Whether the host's apiserver runs, and has not said that it is not ready."""
    check = _apiserver_check(cluster, host)
    is_ready = check is not None and (facts[check].ok or facts[check].is_late)
    return is_ready and is_running(cluster, facts, kube_apiserver.UNIT)


def _api_facts(facts: Facts, hosts_read: Collection[str]) -> Iterator[Fact[Any]]:
    requests: tuple[Fact[Any], ...] = (*DRY_RUNS, SecretsError())
    yield from (fact for fact in requests if fact in facts and facts[fact] is None)
    for fact in (fact for fact in facts if isinstance(fact, KubeletAccess)):
        if any(error == NO_RESPONSE and node in hosts_read for node, error in facts[fact].items()):
            yield fact
