"""Detection and repair of faults in a node's data path: forwarding, the daemons' rules and the pod network.

The plan of `up` contains these repairs.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from kbootstrap.components.node import cni_plugins, kube_proxy, kubelet, network_policies
from kbootstrap.components.node.pod_network import NODE_MISSING, NodeView
from kbootstrap.components.node.pod_networks import pod_network_of
from kbootstrap.errors import Advice
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import NodeState
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.sysctls import SysctlValue
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.shell import sh
from kbootstrap.steps.fault import RepairableProblem

_BRIDGE_FILTER = SysctlValue("net.bridge.bridge-nf-call-iptables")
_FORWARDING = (SysctlValue("net.ipv4.ip_forward"), _BRIDGE_FILTER)
_FORWARDING6 = SysctlValue("net.ipv6.conf.all.forwarding")

_PROXY_RULES = tuple(
    (
        Succeeds(
            sh(
                t"nft list chain {ip} kube-proxy nat-prerouting | grep -q 'jump services' ||"
                t" {ip}tables -w -t nat -S PREROUTING | grep -q KUBE-SERVICES"
            )
        ),
        RepairableProblem(f"kube-proxy's rules are missing: {services} do not work here", restarts=(kube_proxy.UNIT,)),
    )
    for ip, services in (("ip", "Services"), ("ip6", "IPv6 Services"))
)
"""For each IP family: a condition that holds on a working node in every mode of kube-proxy, and its fault."""
_POLICY_RULES = {
    network_policies.HAS_RULES: RepairableProblem(
        "kube-router's rules are missing: NetworkPolicies do not apply here", restarts=(network_policies.UNIT,)
    )
}


def data_path_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """The facts to gather from a host so that `data_path_faults` can check its pod networking."""
    if not host.is_node:
        return ()
    return (*_forwarding(cluster), *_rules(cluster), *cni_plugins.FACTS, *pod_network_of(cluster).facts)


def data_path_faults(
    cluster: Cluster, facts_by_host: Mapping[str, Facts], nodes: Sequence[NodeState] | None
) -> dict[str, tuple[RepairableProblem, ...]]:
    """The pod networking faults of each node that was read. `nodes` are the API's Nodes; None if it did not respond."""
    by_name = {node.name: node for node in nodes or ()}
    leased = (node for node in nodes or () if node.has_flannel_lease)
    routable = {str(cidr): node.name for node in leased for cidr in (node.pod_cidr, node.pod_cidr6) if cidr}
    tunnels = {str(node.pod_cidr): f"{node.pod_cidr} {node.tunnel}" for node in nodes or () if node.tunnel}
    return {
        host.name: (
            *_host_faults(cluster, host, facts),
            *(
                ()
                if nodes is None
                else _node_faults(cluster, NodeView(facts, by_name.get(host.name), routable, tunnels))
            ),
        )
        for host in cluster.nodes
        if (facts := facts_by_host.get(host.name)) is not None
    }


def _forwarding(cluster: Cluster) -> tuple[SysctlValue, ...]:
    return (*_FORWARDING, _FORWARDING6) if cluster.settings.network.is_dual_stack else _FORWARDING


def _rules(cluster: Cluster) -> Mapping[Succeeds, RepairableProblem]:
    families = len(cluster.settings.network.service_cidrs)
    of_proxy = dict(_PROXY_RULES[:families]) if cluster.settings.has_kube_proxy else {}
    return of_proxy | (_POLICY_RULES if has_kube_router(cluster.settings.addons) else {})


def _host_faults(cluster: Cluster, host: Host, facts: Facts) -> Iterator[RepairableProblem]:
    for sysctl in _forwarding(cluster):  # the step that sets the host's sysctls repairs these
        problem = RepairableProblem(f"{sysctl.key} is 0: pod traffic is not forwarded")
        wanted = cluster.settings_for(host).host.sysctls.get(sysctl.key)
        if facts[sysctl] == "0" and wanted != "0":
            yield problem
        elif facts[sysctl] == "0" and sysctl != _BRIDGE_FILTER:  # some pod networks do without that one
            yield replace(problem, hint=Advice("remove it from `host.sysctls` in the inventory, then run {}", "up"))
    yield from (fault for has_rules, fault in _rules(cluster).items() if not facts[has_rules])
    yield from cni_plugins.host_faults(facts)
    yield from pod_network_of(cluster).host_faults(facts)


def _node_faults(cluster: Cluster, view: NodeView) -> Sequence[RepairableProblem]:
    faults = list(pod_network_of(cluster).node_faults(view))
    return faults if faults or view.node else [RepairableProblem(NODE_MISSING, restarts=(kubelet.UNIT,))]
