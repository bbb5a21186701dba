"""Check that pods will be able to resolve external names."""

from collections.abc import Iterator

from kbootstrap.components.node.name_servers import known_servers
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.ports import Listeners
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.model.cluster import Cluster, Host

DNS_PORT = 53
DNS_FACTS = (Resolver(), Listeners())


def check_dns(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report a node whose DNS resolver is unreachable from pods and whose upstream DNS servers are unknown."""
    if not host.is_node or "resolvConf" in cluster.settings_for(host).kubelet.config:
        return
    resolver = facts[Resolver()]
    dns_addresses = {
        listener.address for listener in facts[Listeners()] if (listener.protocol, listener.port) == ("udp", DNS_PORT)
    }
    if (
        not resolver.resolv_conf.servers
        or known_servers(resolver)
        or dns_addresses & {"*", "0.0.0.0", str(host.address)}  # noqa: S104
    ):
        return
    yield Problem.of(
        host.name,
        "network-name-servers",
        f"uses name servers that pods cannot reach ({', '.join(resolver.resolv_conf.servers)}) and whose upstreams"
        " are unknown: its pods will not resolve names outside the cluster",
        "on the host, create a file with a line `nameserver ADDRESS` for each of your name servers, and set its path"
        f" as kubelet: {{config: {{resolvConf: PATH}}}}; or make the host's resolver also listen on {host.address}",
        warning=True,
    )
