"""Detection and repair of faults in flannel's state on a node: NAT rules, routes and pod interfaces."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kbootstrap.components.binaries import CRICTL
from kbootstrap.components.node import flannel
from kbootstrap.components.node.other_networks import BRIDGE
from kbootstrap.components.node.pod_network import NODE_MISSING, NodeView
from kbootstrap.components.node.pods import CRICTL_TIMEOUT, KUBELET_UNIT, STOP_SECONDS, stop_pods
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import NodeState
from kbootstrap.facts.network.pod_network import DetachedPod, DetachedPods, Detachment, Flannel, FlannelState, has_ipv6
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.grouping import named
from kbootstrap.shell import joined, sh
from kbootstrap.steps.fault import Repair, RepairableProblem

_HAS_CNI_CONFIG = Succeeds(sh(t"""grep -q '"subnet": ' {flannel.CONFLIST_PATH}"""))
_FLANNEL = Flannel(flannel.SUBNET_FILE, flannel.LINK, flannel.LINK6)
_DETACHED = DetachedPods(flannel.NETWORK, BRIDGE, flannel.SUBNET_FILE)

# Conditions that hold on a working node, each with the fault that its failure means.
_INVARIANTS = {
    Succeeds(
        sh(
            t"nft list chain ip flannel-ipv4 postrtg | grep -q masquerade ||"
            t" iptables -w -t nat -S FLANNEL-POSTRTG | grep -q MASQUERADE"
        )
    ): RepairableProblem("flannel's masquerade rules are missing: pods have no egress", restarts=(flannel.UNIT,)),
    Succeeds(
        sh(
            t"! {has_ipv6(flannel.SUBNET_FILE)} || nft list chain ip6 flannel-ipv6 postrtg | grep -q masquerade ||"
            t" ip6tables -w -t nat -S FLANNEL-POSTRTG | grep -q MASQUERADE"
        )
    ): RepairableProblem(
        "flannel's IPv6 masquerade rules are missing: pods have no IPv6 egress", restarts=(flannel.UNIT,)
    ),
    _HAS_CNI_CONFIG: RepairableProblem(
        f"{flannel.CONFLIST_PATH} is missing or damaged: no pod can start", restarts=(flannel.UNIT,)
    ),
    Succeeds(sh(t"! read -r flags </sys/class/net/{BRIDGE}/flags || [ $((flags & 1)) = 1 ]")): RepairableProblem(
        f"the bridge {BRIDGE} is down: pods have no network",
        repair=Repair(f"set {BRIDGE} up", sh(t"ip link set {BRIDGE} up"), KUBELET_UNIT),
    ),
}

FACTS: tuple[Fact[Any], ...] = (*_INVARIANTS, _FLANNEL, _DETACHED)


def host_faults(facts: Facts) -> Iterator[RepairableProblem]:
    """Yield the faults in flannel's rules and files, and in the network of running pods."""
    yield from (fault for invariant, fault in _INVARIANTS.items() if not facts[invariant])
    if facts[_FLANNEL].subnet is None:
        yield RepairableProblem(f"{flannel.SUBNET_FILE} is missing or damaged", restarts=(flannel.UNIT,))
    for reason, problem in (
        (Detachment.ADDRESS, "pods have addresses outside of the node's pod CIDR"),
        (Detachment.LINK, f"pods are not attached to the bridge {BRIDGE}"),
        (Detachment.HOST_PORT, "the hostPort rules of pods are missing"),
    ):
        # The CNI plugins cannot tear a sandbox down without their configuration.
        if facts[_HAS_CNI_CONFIG] and (pods := [pod for pod in facts[_DETACHED] if pod.reason is reason]):
            yield _recreate_sandboxes(problem, pods)


def _recreate_sandboxes(problem: str, pods: Sequence[DetachedPod]) -> RepairableProblem:
    """Return a fault whose repair stops the pods' sandboxes. The kubelet recreates them, and volumes are kept."""
    crictl = sh(t"{CRICTL.path()} {CRICTL_TIMEOUT}")
    script = sh(t"""\
for sandbox in {[pod.sandbox for pod in pods]}; do
  {crictl} ps --quiet --pod="$sandbox" | xargs --no-run-if-empty {crictl} stop --timeout={STOP_SECONDS} >/dev/null &
done
wait
{crictl} stopp {[pod.sandbox for pod in pods]} >/dev/null""")
    return RepairableProblem(
        f"{problem}: {named(pod.name for pod in pods)}",
        repair=Repair("restart pods without a network", script, KUBELET_UNIT),
    )


def node_faults(view: NodeView) -> Iterator[RepairableProblem]:
    """Yield the differences between flannel's subnet and routes on a node, and the Node objects."""
    state, node = view.facts[_FLANNEL], view.node
    # After a boot, only the CNI configuration has the former pod CIDR, and the first pods would get addresses in it.
    if node is None and (state.subnet or view.facts[_HAS_CNI_CONFIG]):
        yield _rejoin_network(NODE_MISSING)
    elif node is None or node.pod_cidr is None or state.subnet is None:
        return
    elif state.subnet != node.pod_cidr:
        yield _rejoin_network(f"flannel uses the pod CIDR {state.subnet}, and the node has {node.pod_cidr}")
    elif not node.has_flannel_lease:
        yield RepairableProblem(
            "the node lacks flannel's annotations: other nodes have no route to its pods", restarts=(flannel.UNIT,)
        )
    else:
        yield from _route_faults(state, view.routable, node.name)
        yield from _tunnel_faults(state, view, node)


def _tunnel_faults(state: FlannelState, view: NodeView, node: NodeState) -> Iterator[RepairableProblem]:
    """Yield the differences between the node's VXLAN interface and entries, and what the nodes have announced."""
    announced = node.tunnel.partition(" ")[0]
    if state.mac and announced and state.mac != announced:
        what = f"{flannel.LINK} has the MAC address {state.mac}, and the other nodes send to {announced}"
        yield RepairableProblem(what, restarts=(flannel.UNIT,))
    sent = ((tunnel.partition(" ")[0], tunnel) for tunnel in state.tunnels)
    outdated = {cidr for cidr, tunnel in sent if view.tunnels.get(cidr, tunnel) != tunnel}
    for how, cidrs in (("lack their neighbor or FDB entries", state.unresolved), ("have outdated entries", outdated)):
        if owners := sorted({view.routable.get(cidr, node.name) for cidr in cidrs} - {node.name}):
            what = f"the routes to the pods of {named(owners)} {how} on flannel's interface"
            yield RepairableProblem(what, restarts=(flannel.UNIT,))


def _route_faults(state: FlannelState, owners: Mapping[str, str], own: str) -> Iterator[RepairableProblem]:
    """Yield the faults in the routes of the node `own`. `owners` maps all pod CIDRs to their nodes."""
    encrypted = {cidr for cidr in state.behind_wireguard(owners) if owners[cidr] != own}
    if missing := {cidr for cidr in owners.keys() - state.routes - state.unresolved - encrypted if owners[cidr] != own}:
        route = "IPv6 route" if all(":" in cidr for cidr in missing) else "route"
        lost = dict.fromkeys(name for cidr, name in owners.items() if cidr in missing)
        yield RepairableProblem(f"no {route} to the pods of {named(lost)}", restarts=(flannel.UNIT,))
    if bypassed := sorted({owners[cidr] for cidr in encrypted & state.routes}):  # `remove_former_backend` repairs it
        yield RepairableProblem(f"traffic to the pods of {named(bypassed)} bypasses WireGuard, and is not encrypted")


def _rejoin_network(problem: str) -> RepairableProblem:
    """Return a fault for a node that re-registers with a new pod CIDR. The repair stops pods until flanneld has it."""
    units = (KUBELET_UNIT, flannel.UNIT)
    script = (sh(t"systemctl stop {units}"), stop_pods(), flannel.CLEAN_CNI_STATE.script)
    return RepairableProblem(
        problem,
        restarts=units,
        repair=Repair("stop the pods of the node's former pod CIDR", joined(script), KUBELET_UNIT),
    )
