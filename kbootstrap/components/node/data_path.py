"""Detection and repair of faults in a node's pod networking: forwarding, NAT rules, routes and pod interfaces."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.components.binaries import CRICTL
from kbootstrap.components.node import flannel, kube_proxy, kubelet
from kbootstrap.components.node.other_networks import BRIDGE
from kbootstrap.components.node.pods import STOP_SECONDS, stop_pods
from kbootstrap.facts.fact import Fact, Facts, scaled
from kbootstrap.facts.kubernetes.nodes import NodeState
from kbootstrap.facts.network.pod_network import DetachedPod, DetachedPods, Detachment, Flannel
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.sysctls import SysctlValue
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.steps.fault import Repair, RuntimeFault
from kbootstrap.steps.step import quote

_FORWARDING = (SysctlValue("net.ipv4.ip_forward"), SysctlValue("net.bridge.bridge-nf-call-iptables"))
_HAS_CNI_CONFIG = Succeeds(f"""grep -q '"subnet": ' {flannel.CONFLIST_PATH}""")
_FLANNEL = Flannel(flannel.SUBNET_FILE, flannel.LINK)
_DETACHED = DetachedPods(flannel.NETWORK, BRIDGE, flannel.SUBNET_FILE)

# Conditions that hold on a working node in every mode of kube-proxy, each with the fault that its failure means.
_PROXY_INVARIANTS = {
    Succeeds(
        "nft list chain ip kube-proxy nat-prerouting | grep -q 'jump services' ||"
        " iptables -w -t nat -S PREROUTING | grep -q KUBE-SERVICES"
    ): RuntimeFault("kube-proxy's rules are missing: Services do not work here", (kube_proxy.UNIT,)),
}
_FLANNEL_INVARIANTS = {
    Succeeds(
        "nft list chain ip flannel-ipv4 postrtg | grep -q masquerade ||"
        " iptables -w -t nat -S FLANNEL-POSTRTG | grep -q MASQUERADE"
    ): RuntimeFault("flannel's masquerade rules are missing: pods have no egress", (flannel.UNIT,)),
    _HAS_CNI_CONFIG: RuntimeFault(f"{flannel.CONFLIST_PATH} is missing or damaged: no pod can start", (flannel.UNIT,)),
    Succeeds(f"flags=/sys/class/net/{BRIDGE}/flags; [ ! -e $flags ] || [ $(($(cat $flags) & 1)) = 1 ]"): RuntimeFault(
        f"the bridge {BRIDGE} is down: pods have no network",
        repair=Repair(f"set {BRIDGE} up", f"ip link set {BRIDGE} up", kubelet.UNIT),
    ),
}


def data_path_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """The facts to gather from a host so that `data_path_faults` can check its pod networking."""
    if not host.is_node:
        return ()
    own = (_FLANNEL, _DETACHED) if _flannel_is_stable(cluster) else ()
    return (*_FORWARDING, *_invariants(cluster), *own)


def data_path_faults(
    cluster: Cluster, seen: Mapping[str, Facts], nodes: Sequence[NodeState] | None
) -> dict[str, tuple[RuntimeFault, ...]]:
    """The pod networking faults of each node in `seen`. `nodes` are the API's Nodes; None if it did not respond."""
    by_name = None if nodes is None else {node.name: node for node in nodes}
    routable = {str(node.pod_cidr): node.name for node in nodes or () if node.pod_cidr and node.has_flannel_lease}
    return {
        host.name: (
            *_local_faults(cluster, host, seen[host.name]),
            *(() if by_name is None else _node_faults(cluster, seen[host.name], by_name.get(host.name), routable)),
        )
        for host in cluster.nodes
        if host.name in seen
    }


def _flannel_is_stable(cluster: Cluster) -> bool:
    """Whether flannel is in use with no pod CIDR or CNI migration, during which routes and addresses may differ."""
    network = cluster.settings.network
    return network.cni == "flannel" and not network.former_pods


def _invariants(cluster: Cluster) -> Mapping[Succeeds, RuntimeFault]:
    return {**_PROXY_INVARIANTS, **(_FLANNEL_INVARIANTS if _flannel_is_stable(cluster) else {})}


def _local_faults(cluster: Cluster, host: Host, facts: Facts) -> Iterator[RuntimeFault]:
    for sysctl in _FORWARDING:  # the step that sets the host's sysctls repairs these
        if facts[sysctl] == "0" and sysctl.key not in cluster.settings_for(host).host.sysctls:
            yield RuntimeFault(f"{sysctl.key} is 0: pod traffic is not forwarded")
    yield from (fault for guard, fault in _invariants(cluster).items() if not facts[guard])
    if not _flannel_is_stable(cluster):
        return
    if facts[_FLANNEL].subnet is None:
        yield RuntimeFault(f"{flannel.SUBNET_FILE} is missing or damaged", (flannel.UNIT,))
    for reason, problem in (
        (Detachment.ADDRESS, "pods have addresses outside of the node's pod CIDR"),
        (Detachment.LINK, f"pods are not attached to the bridge {BRIDGE}"),
        (Detachment.HOST_PORT, "the hostPort rules of pods are missing"),
    ):
        # The CNI plugins cannot tear a sandbox down without their configuration.
        if facts[_HAS_CNI_CONFIG] and (pods := [pod for pod in facts[_DETACHED] if pod.reason is reason]):
            yield _recreate_sandboxes(problem, pods)


def _recreate_sandboxes(problem: str, pods: Sequence[DetachedPod]) -> RuntimeFault:
    """Return a fault whose repair stops the pods' sandboxes. The kubelet recreates them, and volumes are kept."""
    crictl = f"{CRICTL.path()} --timeout={scaled(2 * STOP_SECONDS)}s"
    script = f"""\
for sandbox in {" ".join(quote(pod.sandbox) for pod in pods)}; do
  {crictl} ps --quiet --pod="$sandbox" | xargs --no-run-if-empty {crictl} stop --timeout={STOP_SECONDS} >/dev/null &
done
wait
{crictl} stopp {" ".join(quote(pod.sandbox) for pod in pods)} >/dev/null"""
    return RuntimeFault(
        f"{problem}: {named(pod.name for pod in pods)}",
        repair=Repair("restart pods without a network", script, kubelet.UNIT),
    )


def _node_faults(
    cluster: Cluster, facts: Facts, node: NodeState | None, routable: Mapping[str, str]
) -> Iterator[RuntimeFault]:
    state = facts[_FLANNEL] if _flannel_is_stable(cluster) else None
    if node is None:
        problem = "its Node object is missing, and a kubelet registers only when it starts"
        yield _rejoin_network(problem) if state and state.subnet else RuntimeFault(problem, (kubelet.UNIT,))
    elif state is None or state.subnet is None or node.pod_cidr is None:
        return
    elif state.subnet != node.pod_cidr:
        yield _rejoin_network(f"flannel uses the pod CIDR {state.subnet}, and the node has {node.pod_cidr}")
    elif not node.has_flannel_lease:
        yield RuntimeFault(
            "the node lacks flannel's annotations: other nodes have no route to its pods", (flannel.UNIT,)
        )
    elif lost := [name for cidr, name in routable.items() if cidr not in state.routes and name != node.name]:
        yield RuntimeFault(f"no route to the pods of {named(lost)}", (flannel.UNIT,))


def _rejoin_network(problem: str) -> RuntimeFault:
    """Return a fault for a node that re-registers with a new pod CIDR. The repair stops pods until flanneld has it."""
    units = (kubelet.UNIT, flannel.UNIT)
    script = (f"systemctl stop {' '.join(units)}", stop_pods(), flannel.CLEAN_CNI_STATE.script)
    return RuntimeFault(
        problem, units, Repair("stop the pods of the node's former pod CIDR", "\n".join(script), kubelet.UNIT)
    )
