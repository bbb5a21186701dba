"""Which API servers receive connections, according to the proxies and the load balancers' IPVS tables."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.agent.endpoint.health import RECOVERING
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ipvs import VirtualServer, VirtualServers
from kbootstrap.facts.network.proxies import ProxyUpstreams
from kbootstrap.model.cluster import Cluster, Host, has_proxy

_IPVS = VirtualServers()
_PROXIED = ProxyUpstreams(endpoint.SCRIPT)


@dataclass(frozen=True, slots=True)
class UnusedApiServer:
    """An API server that the proxies on `hosts` do not use: `out` for maintenance, or `unready`."""

    server: str
    state: str
    reason: str
    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Forwarding:
    """A load balancer's IPVS entry for the API; `server` is None if the entry is missing."""

    host: str
    address: str
    server: VirtualServer | None


def is_director(cluster: Cluster, host: Host) -> bool:
    """Whether the host's kernel forwards connections for the virtual IP."""
    return host.is_load_balancer and cluster.lvs is not None


def balancing_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The load-balancing facts to read from a host."""
    if has_proxy(cluster, host):
        yield _PROXIED
    if is_director(cluster, host):
        yield _IPVS


def unused_apiservers(cluster: Cluster, facts_by_host: Mapping[str, Facts]) -> list[UnusedApiServer]:
    """The API servers that proxies do not use, grouped by state."""
    names = {str(host.address): host.name for host in cluster.control_planes}
    groups: dict[tuple[str, str, bool], dict[str, str]] = {}
    for name, facts in facts_by_host.items():
        for server in facts[_PROXIED] if has_proxy(cluster, cluster.host(name)) else ():
            if server.state != "in":
                key = (names.get(server.address, server.address), server.state, server.reason == RECOVERING)
                groups.setdefault(key, {})[name] = server.reason
    return [
        UnusedApiServer(server, state, next(iter(reasons.values())), tuple(reasons))
        for (server, state, _), reasons in groups.items()
    ]


def ipvs_entries(cluster: Cluster, facts: Mapping[str, Facts]) -> tuple[Forwarding, ...]:
    """Return the IPVS entry for the API's VIP on each LVS load balancer that could be read."""
    if cluster.lvs is None:
        return ()
    address = f"{cluster.settings.endpoint.vip}:{cluster.settings.endpoint.port}"
    tables = {host.name: facts[host.name][_IPVS] for host in cluster.load_balancers if host.name in facts}
    return tuple(
        Forwarding(name, address, next((server for server in table if server.address == address), None))
        for name, table in tables.items()
    )


def unused_by_directors(cluster: Cluster, forwarding: Sequence[Forwarding]) -> list[UnusedApiServer]:
    """The control-plane hosts whose proxies get no connections from one or more LVS load balancers."""
    unused = []
    for host in cluster.control_planes:
        without = tuple(
            entry.host
            for entry in forwarding
            if entry.server is not None
            and not any(s.weight for s in entry.server.servers if s.address.startswith(f"{host.address}:"))
        )
        if without:
            unused.append(UnusedApiServer(host.name, "out", "LVS gives its proxy no connections", without))
    return unused
