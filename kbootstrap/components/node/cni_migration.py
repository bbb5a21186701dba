"""Migration of a node's pods from flannel to a CNI that the user has installed."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.node import kubelet
from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.flannel import CONFLIST, CONFLIST_PATH
from kbootstrap.components.node.pods import stop_pods
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint

USES_FLANNEL = Succeeds(f"[ -e {CONFLIST_PATH} ]")
"""Whether a node has not left flannel yet."""
HAS_OTHER_CNI = Succeeds(f"ls {CNI_CONFIG} | grep -v -e '^{CONFLIST}$' -e podman | grep -qE '[.](conf|conflist|json)$'")
"""Whether a node has another CNI configuration, ignoring podman's. containerd uses the first by name."""
USES_OTHER_CNI = Succeeds(f"[ -e {unit_path(kubelet.UNIT)} ] && ! {USES_FLANNEL.command} && {HAS_OTHER_CNI.command}")
"""Whether an installed node's pods use the other CNI. Without one, a new node is just waiting for flannel."""


def cni_migration(ctx: HostContext) -> list[Step]:
    """Move the node's pods from flannel to the CNI that replaces it. Runs after the node has been drained.

    Pods that the drain could not evict are moved too. Healthy when the node's pods have addresses from the new CNI.
    """
    return [LeaveFlannel()] if ctx.cluster.settings.network.former_cni else []


@dataclass(frozen=True, slots=True)
class LeaveFlannel(ServingStep):
    """Removes flannel's CNI configuration from a node and restarts its pods, so that they move to the other CNI."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (USES_FLANNEL,)

    def serves(self, seen: Facts) -> bool:
        """Return True: stopping the node's pods is disruptive, whatever the state of its services."""
        return True

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        if not seen[USES_FLANNEL]:
            return None
        return Change(
            title="move the node's pods to the other pod network",
            # The file is removed last, so that an interrupted run repeats this step.
            script=f"systemctl stop {kubelet.UNIT}\n{stop_pods()}\nrm {CONFLIST_PATH}\nsystemctl start {kubelet.UNIT}",
            fingerprint=fingerprint("own-network"),
            diff="they use flannel; they are evicted, and DaemonSet pods restart",
            disrupts=True,
        )
