"""The packet filter that leaves the NodePorts of applications to the load balancers and to the node itself.

It has an nftables table of its own, so neither the host's firewall nor kube-router can accept a packet in its place.
"""

from ipaddress import ip_network

from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import unit_path
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.edge import closed_ports, filters_node_ports, published_addons
from kbootstrap.model.sections.addons import INGRESS_PORTS
from kbootstrap.model.values.families import collapse_networks
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT = "kube-edge-filter.service"
TABLE = "kbootstrap-edge"
RULES = CONFIG_DIR / "edge-filter.nft"

IN_FORCE = Succeeds(sh(t"nft list chain inet {TABLE} prerouting | grep -q reject"))

_LOAD = sh(t"nft --file {RULES}")


def node_ports(ctx: HostContext) -> list[Step]:
    """Install the filter on a node, if the inventory has applications.

    Healthy when `nft list table inet kbootstrap-edge` shows the ports and the load balancers.
    """
    if not filters_node_ports(ctx.cluster, ctx.host):
        return []  # `cleanup` removes it
    return [
        File(RULES, rules(ctx.cluster)),
        File(unit_path(UNIT), render_file("edge/filter.service.j2", load=_LOAD, table=TABLE)),
        Unit(UNIT, (unit_path(UNIT), RULES), on_change="reload"),
        Command("load the filter of the NodePorts", _LOAD, unless=IN_FORCE.command),
    ]


def rules(cluster: Cluster) -> bytes:
    """Return the rules of each node."""
    network = cluster.settings.network
    pods, services = (*network.pod_cidrs, *network.former_pods), (*network.service_cidrs, *network.former_services)
    nodes = (ip_network(address) for node in cluster.nodes for address in cluster.node_addresses(node))
    return render_file(
        "edge/filter.nft.j2",
        table=TABLE,
        ports=closed_ports(cluster),
        families={4: "ip", 6: "ip6"} if network.is_dual_stack else {4: "ip"},
        services=collapse_networks(services),
        ingress_ports=list(INGRESS_PORTS.values()) if published_addons(cluster) and network.cni == "flannel" else [],
        inside=collapse_networks((*pods, *nodes)),
        # Without a tunnel, a node reaches other nodes' pods from its own address, which those may not know yet.
        routed=collapse_networks((*services, *pods) if cluster.settings.is_tunnelled else services),
        admissions=[*map(_admission, cluster.load_balancers)],
    )


def admit(load_balancer: Host) -> Command:
    """Return the step that adds a load balancer to a node's filter, if it has one, and changes nothing else."""
    line = _admission(load_balancer)
    return Command(
        f"admit {load_balancer.name} to the NodePorts",
        sh(t"{{ cat {RULES}; echo {line}; }} | nft --file -\necho {line} >>{RULES}"),
        unless=sh(t"[ ! -e {RULES} ] || grep -qxF {line} {RULES}"),
    )


def _admission(load_balancer: Host) -> str:
    return f"add element inet {TABLE} load-balancers {{ {load_balancer.address} }}"
