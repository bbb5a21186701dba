"""Check that pods will be able to resolve external names."""

from collections.abc import Iterator, Sequence
from typing import Any

from kbootstrap.components.node.name_servers import known_servers
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ports import Listeners
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.workflows.preflight.finding import Finding

DNS_PORT = 53


def name_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `names` needs."""
    return [Resolver(), Listeners()] if host.is_node else []


def names(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Finding]:
    """Report a resolver that only the host can reach and whose upstream servers are unknown."""
    if not host.is_node or "resolvConf" in cluster.settings.kubelet.config:
        return
    lists = facts[Resolver()]
    open_at = {
        listener.address for listener in facts[Listeners()] if (listener.protocol, listener.port) == ("udp", DNS_PORT)
    }
    if not lists.own.servers or known_servers(lists) or open_at & {"*", "0.0.0.0", str(host.address)}:  # noqa: S104
        return
    yield Finding(
        host.name,
        "network",
        f"uses name servers that pods cannot reach ({', '.join(lists.own.servers)}) and whose upstreams are unknown:"
        " its pods will not resolve names outside the cluster",
        "on the host, create a file with a line `nameserver ADDRESS` for each of your name servers, and set its path"
        f" as kubelet: {{config: {{resolvConf: PATH}}}}; or make the host's resolver also listen on {host.address}",
        stops=False,
    )
