"""The API endpoint: its responses to the hosts, and the holders of its virtual IPs."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from statistics import median
from typing import Any

from kbootstrap.components.node.kube_proxy import IPVS_LINK
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.health import Health, HealthResult
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.status.balancing import (
    Forwarding,
    UnusedApiServer,
    balancing_facts,
    ipvs_entries,
    is_director,
    unused_apiservers,
    unused_by_directors,
)
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.values.families import IpAddress
from kbootstrap.pki import paths


@dataclass(frozen=True, slots=True)
class EndpointState:
    """The API endpoint as seen from the hosts: which got a response, and why the others did not.

    LVS load balancers are excluded: the VIP holder's request to the VIP stays on that host, or has the VIP as source.
    """

    address: str
    responded: tuple[str, ...]
    failed: Mapping[str, str]
    seconds: float | None
    """The median response time."""
    vip: str | None
    """The virtual IP; None in endpoint modes without one."""
    vip_holders: tuple[str, ...]
    other_vips: Mapping[str, tuple[str, ...]]
    """The holders of each further VIP: those of additional VRRP instances, former ones, and IPv6 ones."""
    unused_apiservers: tuple[UnusedApiServer, ...]
    forwarding: tuple[Forwarding, ...]
    """The IPVS entries of load balancers that use LVS."""


def endpoint_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    if _can_query(cluster, host):
        yield _readiness(cluster, host)
    yield from balancing_facts(cluster, host)


def endpoint_state(cluster: Cluster, facts: Mapping[str, Facts]) -> EndpointState:
    """Evaluate the facts of the hosts that could be read."""
    queried = (host for host in map(cluster.host, facts) if _can_query(cluster, host))
    responses = {host.name: facts[host.name][_readiness(cluster, host)] for host in queried}
    times = [response.seconds for response in responses.values() if response.ok]
    vip, forwarding = cluster.settings.endpoint.vip, ipvs_entries(cluster, facts)
    return EndpointState(
        address=f"{cluster.endpoint_host}:{cluster.settings.endpoint.port}",
        responded=tuple(name for name, response in responses.items() if response.ok),
        failed={name: describe_response(response) for name, response in responses.items() if not response.ok},
        seconds=median(times) if times else None,
        vip=str(vip) if vip else None,
        vip_holders=_holders(cluster, facts, vip) if vip else (),
        other_vips={str(ip): _holders(cluster, facts, ip) for ip in cluster.with_vips6(cluster.vips) if ip != vip},
        unused_apiservers=(*unused_apiservers(cluster, facts), *unused_by_directors(cluster, forwarding)),
        forwarding=forwarding,
    )


def describe_response(response: HealthResult) -> str:
    """Describe a health check response in a few words."""
    return "ok" if response.ok else f"HTTP {response.code}" if response.code else response.error or "no response"


def _can_query(cluster: Cluster, host: Host) -> bool:
    """Whether the host has a route to the endpoint, and the cluster's CA certificate."""
    is_for_nodes = bool(layout_of(cluster).tool) or cluster.settings.endpoint.mode == "local"
    return host.is_node or not (is_for_nodes or is_director(cluster, host))


def _readiness(cluster: Cluster, host: Host) -> Health:
    return Health(f"https://{cluster.api_server_for(host)}/readyz", paths.CA_CERTIFICATE)


def _holders(cluster: Cluster, facts: Mapping[str, Facts], vip: IpAddress) -> tuple[str, ...]:
    """The hosts that have the VIP, other than as a Service's external IP in kube-proxy's IPVS mode."""

    def holds(name: str) -> bool:
        links = (link for link in facts[name][Identity()].interfaces if link.name != IPVS_LINK)
        return any(own.ip == vip for link in links for family in (link.addresses, link.addresses6) for own in family)

    return tuple(host.name for host in cluster.vip_hosts if host.name in facts and holds(host.name))
