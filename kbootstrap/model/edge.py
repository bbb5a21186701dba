"""Who may reach what the load balancers publish without passing them, and whose forwarded headers count.

A NodePort replaces the client's address with one of the node's. So the nodes filter the NodePorts before that, and an
ingress controller then only has to tell the nodes from everybody else.
"""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, collapse_addresses

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import CILIUM, ingress_controllers, settings_of
from kbootstrap.model.sections.applications import Application
from kbootstrap.model.sections.network import Network

_ANYWHERE = IPv4Network("0.0.0.0/0")
_MAX_SUBNETS = 4096
"""The most node subnets that fit into one argument of a command, which Linux limits to 128 KiB."""


def applications_of(cluster: Cluster, controller: str) -> Mapping[str, Application]:
    """Return the applications that the load balancers send to an ingress controller."""
    return {name: one for name, one in cluster.settings.applications.items() if one.ingress == controller}


def published_addons(cluster: Cluster) -> list[str]:
    """Return the names of the ingress controllers among the add-ons that serve an application."""
    return [name for name in ingress_controllers(cluster.settings.addons) if applications_of(cluster, name)]


def closed_ports(cluster: Cluster) -> list[int]:
    """Return the NodePorts that accept only the load balancers: those of applications and their ingress controllers."""
    applications = cluster.settings.applications.values()
    controllers = [cluster.ingress_controllers[one.ingress] for one in applications if one.ingress]
    of_controllers = {port for one in controllers for port in (one.node_port, one.tls_node_port)}
    return sorted(filter(None, {one.node_port for one in applications} | of_controllers))


def filters_node_ports(cluster: Cluster, host: Host) -> bool:
    """Whether the host has NodePorts that accept only the load balancers."""
    return host.is_node and bool(cluster.settings.applications)


def tells_pods_from_nodes(network: Network) -> bool:
    """Whether the nodes' own addresses in the pod CIDR are known."""
    return network.flannel_node_addresses(_MAX_SUBNETS) is not None


def forwarders(cluster: Cluster, controller: str) -> list[IPv4Network]:
    """Return the addresses from which an add-on gets the load balancers' requests; none if it serves no application.

    Unless it has an address of its own, no client outside of the cluster reaches it. All but the pods' addresses count
    then, so that a new node or pod CIDR works before the add-on has been updated.
    """
    network = cluster.settings.network
    if controller not in published_addons(cluster):
        return []
    if network.cni not in ("flannel", CILIUM):
        return [_ANYWHERE]
    pods = [network.pods, *network.former_pods]
    if getattr(settings_of(cluster.settings.addons, controller), "address", None):
        outside = [IPv4Network(host.address) for host in cluster.hosts]
    else:
        outside = _all_but(pods)
    inside = network.flannel_node_addresses(_MAX_SUBNETS) or pods
    return list(collapse_addresses((*outside, *inside)))


def _all_but(cidrs: list[IPv4Network]) -> list[IPv4Network]:
    rest = [_ANYWHERE]
    for cidr in collapse_addresses(cidrs):
        rest = [part for one in rest for part in (one.address_exclude(cidr) if cidr.subnet_of(one) else (one,))]
    return rest


def bypasses(cluster: Cluster) -> Iterator[str]:
    """Yield the ways around the load balancers that the cluster's pod network leaves open."""
    settings, names = cluster.settings, ", ".join(published_addons(cluster))
    if settings.applications and not settings.has_kube_proxy:
        yield "without kube-proxy, the NodePorts may accept anybody"
    if names and not tells_pods_from_nodes(settings.network):
        yield f"{names} takes pods for load balancers, because the nodes' addresses in the pod CIDR are unknown"
    elif names and not settings.is_tunnelled:
        yield f"with flannel's host-gw, {names} takes a neighbor that routes to its pods for a load balancer"
