"""The DNS queries of `status`, which test the whole data path. The API names the pods; each node queries them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from kbootstrap.components.node.name_servers import resolv_conf_of
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.kubernetes.dns import SETTLED_SECONDS, DnsEndpoints, DnsPods, LabeledDns, NewestService
from kbootstrap.facts.kubernetes.nodes import LOCAL_DNS
from kbootstrap.facts.network.dns import (
    EXTERNAL_NAME,
    NXDOMAIN,
    ClusterDns,
    DnsResponse,
    ResolvesOutside,
    SystemSandboxes,
    api_service_name,
)
from kbootstrap.kube.requests import quick
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.dns import PORT, server_address
from kbootstrap.model.values.families import IpAddress
from kbootstrap.shell import joined, sh

SERVERS = (DnsEndpoints(), LabeledDns())
"""The facts that name the DNS pods: in kbootstrap's clusters, and in those of another tool."""


def dns_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host at first."""
    if host.is_node:
        yield SystemSandboxes()
    if layout_of(cluster).tool:
        yield from [LabeledDns()] * host.is_control_plane
        return
    if host.is_control_plane:
        yield DnsEndpoints()
    if host.is_node and (upstream := _upstream(cluster, host)):
        yield upstream
    if host == cluster.first_control_plane and "kubernetes" not in cluster.settings.dns.plugins:  # it may hide some
        yield _newest(cluster)


def query_facts(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, list[Fact[Any]]]:
    """The queries that have yet to be sent, by host."""
    wanted: dict[str, list[Fact[Any]]] = {name: [*queries] for name, queries in _queries(cluster, facts).items()}
    if newest := _newest_query(cluster, facts):
        first = cluster.first_control_plane.name
        wanted[first].append(newest)
        if any(response.rcode == NXDOMAIN for response in facts[first].get(newest, ())):
            wanted[first].append(_lookup(facts[first][_newest(cluster)]))
    return {name: [fact for fact in of_host if fact not in facts[name]] for name, of_host in wanted.items()}


def dns_responses(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, tuple[DnsResponse, ...]]:
    """Return the responses to each node's queries for the API's Service and an outside name."""
    return {
        name: tuple(response for query in queries for response in facts[name].get(query, ()))
        for name, queries in _queries(cluster, facts).items()
    }


def newest_service_responses(cluster: Cluster, facts: Mapping[str, Facts]) -> tuple[DnsResponse, ...]:
    """Return the responses for the newest Service, which a pod that has lost its watches does not know."""
    if (query := _newest_query(cluster, facts)) is None:
        return ()
    first = facts[cluster.first_control_plane.name]
    lookup = _lookup(first[_newest(cluster)])
    return first.get(query, ()) if lookup not in first or first[lookup].ok else ()


def _lookup(service: str) -> ResponseTo:
    """Return the request for the Service NAME.NAMESPACE. One that a pod does not know may just have been deleted."""
    name, _, namespace = service.partition(".")
    return ResponseTo(*quick(f"/api/v1/namespaces/{namespace}/services/{name}"))


def _answer[T](facts: Mapping[str, Facts], fact: Fact[T | None]) -> T | None:
    return next(filter(None, (of_host.get(fact, None) for of_host in facts.values())), None)


def _servers(cluster: Cluster, facts: Mapping[str, Facts]) -> Sequence[tuple[IpAddress, DnsPods]]:
    """Return the DNS Service's address in each IP family, with its pods."""
    if layout_of(cluster).tool:
        return [labeled] if (labeled := _answer(facts, LabeledDns())) else []
    pods = _answer(facts, DnsEndpoints()) or {}
    services: Mapping[int, IpAddress | None] = {4: cluster.dns_addresses[0], 6: cluster.dns_address6}
    return [(service, pods[version]) for version, service in services.items() if service and version in pods]


def _queries(cluster: Cluster, facts: Mapping[str, Facts]) -> dict[str, list[ClusterDns]]:
    servers = _servers(cluster, facts)
    return {
        node.name: [_query(cluster, node, facts[node.name], *server) for server in servers]
        for node in cluster.nodes
        if node.name in facts
    }


def _query(cluster: Cluster, node: Host, facts: Facts, service: IpAddress, pods: DnsPods) -> ClusterDns:
    sandboxes, addresses = facts[SystemSandboxes()], dict(pods.nodes)
    serving = tuple(sandbox.netns for sandbox in sandboxes if not sandbox.addresses.isdisjoint(addresses))
    query = ClusterDns(api_service_name(cluster.settings.network.domain), service, pods, serving)
    if layout_of(cluster).tool or service.version == 6:
        return query
    upstream = _upstream(cluster, node)
    query = replace(query, outside=bool(upstream and facts[upstream]))
    if not cluster.settings.network.has_flannel:  # Cilium's routes have larger MTUs
        return query
    local = tuple(sandbox.netns for sandbox in sandboxes if sandbox.pod.startswith(f"{LOCAL_DNS}-"))
    return replace(query, local_namespaces=local, full_size=True)


def _upstream(cluster: Cluster, host: Host) -> ResolvesOutside | None:
    """Return the query to the servers that CoreDNS should forward to; None if the inventory forwards in its own way."""
    dns = cluster.settings.dns
    has_stub_zone = any(f".{EXTERNAL_NAME}".endswith(f".{zone}") for zone in dns.stub_zones)
    if has_stub_zone or not {"forward", "grpc"}.isdisjoint(dns.plugins):
        return None
    if dns.upstream_servers:
        ipv4 = (server.partition(":") for server in dns.upstream_servers if server_address(server).version == 4)
        return ResolvesOutside(joined((sh(t"{address} {port or PORT}") for address, _, port in ipv4), " "))
    file = resolv_conf_of(cluster, host)
    return ResolvesOutside(sh(t"$(sed -n 's/^nameserver[[:space:]]*\\([0-9.]*\\)[[:space:]]*$/\\1 {PORT}/p' {file})"))


def _newest(cluster: Cluster) -> NewestService:
    return NewestService(cluster.settings.timeouts.scaled(SETTLED_SECONDS))


def _newest_query(cluster: Cluster, facts: Mapping[str, Facts]) -> ClusterDns | None:
    name, servers = (
        facts.get(cluster.first_control_plane.name, Facts()).get(_newest(cluster), ""),
        _servers(cluster, facts),
    )
    return ClusterDns(f"{name}.svc.{cluster.settings.network.domain}", *servers[0]) if name and servers else None
