"""Migration of a node to a new pod CIDR."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.node import flannel, kubelet
from kbootstrap.components.node.kube_proxy import kube_proxy
from kbootstrap.components.node.pods import stop_pods
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import NodePodCidr
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint
from kbootstrap.transport.timeouts import scaled

START_SECONDS = 120
"""Timeout for flannel to find the recreated Node object."""


def pod_cidr_migration(ctx: HostContext) -> list[Step]:
    """Move the node from a former pod CIDR to the new one, after its Node object was recreated with a new subnet.

    Healthy when `kubectl get node HOST -o jsonpath={.spec.podCIDR}` and its pods' addresses are in the new CIDR.
    """
    former, wanted = flannel.cluster_cidr(ctx), ctx.cluster.settings.network.pods
    if former == wanted:
        return []
    moved = replace(ctx, facts=ctx.facts.merged(Facts({NodePodCidr(ctx.host.name): wanted})))
    return [*kube_proxy(moved), *flannel.flannel(moved), ResumePods(former, wanted, _units(ctx.cluster))]


def _units(cluster: Cluster) -> tuple[str, ...]:
    """The systemd units that assign pod addresses and start pods: flanneld, if it is the CNI, and the kubelet."""
    return (*((flannel.UNIT,) if cluster.settings.network.cni == "flannel" else ()), kubelet.UNIT)


def leave_network(cluster: Cluster, subnet: IPv4Network) -> Script:
    """Shell that stops the pods of a node that gets a new subnet. No pod starts until the `ResumePods` step runs.

    If the run is interrupted, `up` restarts the stopped units.
    """
    stop = sh(t"systemctl stop {_units(cluster)}")
    return joined([sh(t"set -eu"), stop, stop_pods(), flannel.prepare_new_subnet(cluster, subnet)])


@dataclass(frozen=True, slots=True)
class ResumePods(ServingStep):
    """Starts the `units` stopped for a pod CIDR migration, so that the node runs pods in the new CIDR."""

    former: IPv4Network
    wanted: IPv4Network
    units: tuple[str, ...]

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def serves(self, facts: Facts) -> bool:
        """Return True: stopping the node's pods is disruptive, whatever the state of its services."""
        return True

    def diff(self, facts: Facts, touched: Paths) -> Change:
        start = joined((sh(t"until systemctl start {unit}; do sleep 1; done") for unit in self.units), "; ")
        return Change(
            title=f"assign the node a subnet of {self.wanted}",
            script=sh(t"timeout {scaled(START_SECONDS)} sh -c '{start}'"),
            fingerprint=fingerprint("new-range", self.wanted),
            diff=f"it has a subnet of {self.former}; its pods are evicted, and DaemonSet pods restart",
            disrupts=True,
        )
