"""Migration of a node's pods from flannel to Cilium, or to a CNI that the user has installed."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.node import cilium, kubelet
from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.flannel import CONFLIST, CONFLIST_PATH
from kbootstrap.components.node.other_networks import BRIDGE
from kbootstrap.components.node.pods import stop_pods
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.shell import joined, sh
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint

USES_FLANNEL = Succeeds(sh(t"[ -e {CONFLIST_PATH} ]"))
"""Whether a node has not left flannel yet."""
HAS_OTHER_CNI = Succeeds(
    sh(t"ls {CNI_CONFIG} | grep -v -e '^{CONFLIST}$' -e podman | grep -qE '[.](conf|conflist|json)$'")
)
"""Whether a node has another CNI configuration, ignoring podman's. containerd uses the first by name."""
USES_OTHER_CNI = Succeeds(
    sh(t"[ -e {unit_path(kubelet.UNIT)} ] && ! {USES_FLANNEL.command} && {HAS_OTHER_CNI.command}")
)
"""Whether an installed node's pods use the other CNI. Without one, a new node is just waiting for flannel."""


def cni_migration(ctx: HostContext) -> list[Step]:
    """Move the node's pods from flannel to the CNI that replaces it. Runs after the node has been drained.

    Pods that the drain could not evict are moved too. Healthy when the node's pods have addresses from the new CNI.
    """
    network = ctx.cluster.settings.network
    if network.moves_to_cilium:
        return [JoinCilium(ctx.host.name)]
    return [LeaveFlannel()] if network.former_cni else []


@dataclass(frozen=True, slots=True)
class LeaveFlannel(ServingStep):
    """Removes flannel's CNI configuration from a node and restarts its pods, so that they move to the other CNI."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (USES_FLANNEL,)

    def serves(self, facts: Facts) -> bool:
        """Return True: stopping the node's pods is disruptive, whatever the state of its services."""
        return True

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if not facts[USES_FLANNEL]:
            return None
        return Change(
            title="move the node's pods to the other pod network",
            # The file is removed last, so that an interrupted run repeats this step.
            script=sh(
                t"systemctl stop {kubelet.UNIT}\n{stop_pods()}\nrm {CONFLIST_PATH}\nsystemctl start {kubelet.UNIT}"
            ),
            fingerprint=fingerprint("own-network"),
            diff="they use flannel; they are evicted, and DaemonSet pods restart",
            disrupts=True,
        )


@dataclass(frozen=True, slots=True)
class JoinCilium(ServingStep):
    """Hands a node's pod CIDR from flannel's bridge over to a Cilium agent. A new node only gets the agent."""

    node: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (USES_FLANNEL, cilium.IS_INSTALLED)

    def serves(self, facts: Facts) -> bool:
        """Whether the node has pods to stop."""
        return facts[USES_FLANNEL]

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[cilium.IS_INSTALLED] and not facts[USES_FLANNEL]:
            return None
        leave = sh(
            t"if {USES_FLANNEL.command}; then\nsystemctl stop {kubelet.UNIT}\n{stop_pods()}\n"
            t"[ ! -e /sys/class/net/{BRIDGE} ] || ip link delete {BRIDGE}\nrm {CONFLIST_PATH}\nfi"
        )
        start = sh(t"systemctl start {kubelet.UNIT}")
        return Change(
            title="move the node's pods to Cilium",
            script=joined((leave, start, cilium.label_node(self.node), cilium.AWAIT_AGENT)),
            fingerprint=fingerprint("cilium"),
            diff="pods that use flannel are evicted, and DaemonSet pods restart",
            disrupts=True,
            extra_seconds=cilium.START_SECONDS,
        )
