"""Diagnose the nodes as the API knows them."""

from collections.abc import Iterator

from kbootstrap.checks.catalogue import node_journal
from kbootstrap.components.etcd.unknown_hosts import removal_hint, role_change_hint
from kbootstrap.components.node.kubelet import CONTROL_PLANE_TAINT
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.kubernetes.nodes import UNINITIALIZED, NodeState
from kbootstrap.health.advice import with_reason
from kbootstrap.health.preflight.disks import free_inodes_advice, free_space_advice
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings

MAX_LOST_HOSTS = 10
"""With more, the network is the likelier cause, and no fence is advised."""


EVICTION_SPACE, EVICTION_INODES = 0.15, 0.05
"""The kubelet's default thresholds: the free shares of the images' file system below which it evicts pods."""


def unready_nodes(status: Status, settings: Settings) -> Iterator[Problem]:
    if status.api is None:
        if any(status.endpoint.responded):
            yield Problem.of(
                "nodes",
                "nodes-unlisted",
                with_reason("the API did not list the nodes", status.nodes.failure),
                "on a control-plane host: kubectl get nodes",
            )
        return
    for name in status.nodes.missing:
        yield Problem.of(name, "node-missing", "is not a node of the cluster", Advice("{} joins it", "up"))
    for node in status.api.nodes:
        if node.ready != "True" and node.name not in status.hosts.unreachable:
            what = f"the node is not Ready: {node.message}" if node.message else "the node is not Ready"
            advice = f"on the host: {node_journal(settings)} -n 50"
            yield Problem.of(
                node.name,
                "node-not-ready",
                what,
                _removal_advice(status, node.name) if node.name in status.nodes.foreign else advice,
            )


def unusable_nodes(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report Ready nodes that accept no pods, or are not nodes in the inventory."""
    for node in status.api.nodes if status.api else ():
        if node.ready != "True":
            continue
        if node.name in status.nodes.foreign:
            yield Problem.of(
                node.name,
                "node-unknown",
                "is a node in the cluster, but not in the inventory",
                _removal_advice(status, node.name),
            )
        elif any(taint.key == UNINITIALIZED for taint in node.taints):
            advice = "install the cloud controller, or see its log: it must know the node by its name and `address`"
            yield Problem.of(node.name, "node-uninitialized", "no cloud controller has initialized the node", advice)
        elif node.pressures == ("NetworkUnavailable",):
            yield _without_network(status, settings, node)
        elif node.pressures:
            yield _pressure(status, node)


def _without_network(status: Status, settings: Settings, node: NodeState) -> Problem:
    """Only a pod network or a cloud controller clears this condition, and flanneld does so when it starts."""
    what = f"the node reports NetworkUnavailable ({node.network_message or 'no reason'}), and accepts no new pods"
    advice = (
        "restart the agent of the pod network on the node; if a former one has left the condition, delete that with"
        f" kubectl edit node {node.name} --subresource=status"
    )
    if settings.network.has_flannel and not status.layout.tool:
        advice = "on the host: `systemctl restart flanneld`, which clears the condition unless something sets it again"
    return Problem.of(node.name, "node-pressure", what, advice)


def _pressure(status: Status, node: NodeState) -> Problem:
    """Report a node's pressure conditions, and for DiskPressure the file system that is short of something."""
    what = f"the node reports {', '.join(node.pressures)}"
    advice = f"relieve the pressure (kubectl describe node {node.name})"
    for disk in status.hosts.file_systems.get(node.name, ()) if "DiskPressure" in node.pressures else ():
        if disk.free_inodes is not None and disk.free_inodes < EVICTION_INODES * disk.inodes:
            what += f": {disk.mount} has {disk.free_inodes} of {disk.inodes} inodes free"
            advice = free_inodes_advice(disk.mount)
            break
        if disk.free_bytes < EVICTION_SPACE * disk.size_bytes:
            what += f": {disk.mount} has {disk.free_bytes / disk.size_bytes:.0%} of its space free"
            advice = free_space_advice(disk.mount)
            break
    return Problem.of(node.name, "node-pressure", what, f"{advice}; the condition clears within 5 minutes")


def _removal_advice(status: Status, node: str) -> str:
    return role_change_hint(node) if node in status.hosts.names else removal_hint(node)


def leftover_cordons(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes that a kbootstrap run left cordoned."""
    for node in status.api.nodes if status.api and status.runs.lock is None else ():
        if node.cordoned_by:
            yield Problem.of(
                node.name,
                "node-cordoned",
                f"the node accepts no new pods: the run {node.cordoned_by} left it cordoned",
                Advice("{} uncordons it", "up"),
            )


def diagnose_fencing(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report fenced nodes, and dead ones that run workloads. The advice works on other tools' clusters too."""
    names = {*status.hosts.names} - {*status.hosts.maintenance, *status.hosts.mismatches, *status.runs.leaving}
    lost = status.hosts.unreachable if len(status.hosts.unreachable) <= MAX_LOST_HOSTS else ()
    for node in status.api.nodes if status.api else ():
        if (name := node.name) not in names:
            continue
        resume = Advice("{} returns it to service", ("node", "resume", name))
        if node.is_fenced and name in status.hosts.unreachable:
            yield Problem.of(name, "node-fenced", "is fenced", "once it is repaired and powered on, " + resume)
        elif node.is_fenced:
            yield Problem.of(name, "node-fenced-back", "is back, but accepts no pods: it is still fenced", resume)
        elif name in lost and node.ready == "Unknown" and CONTROL_PLANE_TAINT not in node.taints:
            what = "its kubelet has stopped reporting; pods of StatefulSets and attached volumes stay bound to it"
            advice = f"make sure that it is off; `kbootstrap node fence {name} --powered-off` then releases them"
            if settings.power.status:
                advice = Advice("{} makes sure that it is off, and releases them", ("node", "fence", name))
            yield Problem.of(name, "node-unfenced", what, advice)
