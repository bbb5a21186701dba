"""Checks for a change of the pod network: pods can move only from flannel, and cannot move back."""

from collections.abc import Iterator, Sequence
from typing import Any

from kbootstrap.components.node import cilium, flannel
from kbootstrap.components.node.cni_migration import HAS_OTHER_CNI, USES_FLANNEL, USES_OTHER_CNI
from kbootstrap.components.node.pod_network import RECORD
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import CILIUM

FLANNEL = UnitFlags(unit_path(flannel.UNIT))
RECORDED = PathState(RECORD)

NEW_CLUSTER_HINT = "to change it, create a new cluster and move the applications there"
_MIGRATE_HINT = "add `former_cni: flannel` under `network`: `up` moves the pods node by node"
_RESTORE_HINT = f"restore the previous `cni`; {NEW_CLUSTER_HINT}"


def cni_facts(cluster: Cluster) -> Sequence[Fact[Any]]:
    """Return the facts that show which pod network a node has."""
    if cluster.settings.network.cni == "flannel":
        return (USES_OTHER_CNI,)
    return (FLANNEL, USES_FLANNEL, HAS_OTHER_CNI, USES_OTHER_CNI, cilium.IS_INSTALLED, RECORDED)


def other_cni(cluster: Cluster, facts: Facts) -> Iterator[tuple[str, str]]:
    """Yield the node's pod network and a hint, if `up` cannot take the node from it to the inventory's."""
    settings, network = cluster.settings, cluster.settings.network
    has_flanneld, in_flannel = bool(facts.get(FLANNEL, {})), facts.get(USES_FLANNEL, False)
    if has_flanneld and in_flannel:
        if network.cni == CILIUM and not network.has_flannel:
            yield "flannel", _MIGRATE_HINT
        elif network.cni != CILIUM and not (network.has_flannel and facts[HAS_OTHER_CNI]):
            yield "flannel", f"install your own, then {_MIGRATE_HINT}"
    if not facts.get(USES_OTHER_CNI, False):
        return
    recorded = facts.get(RECORDED, ABSENT).content.decode(errors="replace").strip()
    stays_installed = network.cni == "none" and recorded in (*settings.charts, *settings.manifests)
    if recorded and recorded != network.cni and not stays_installed:
        yield recorded, _RESTORE_HINT
    elif network.cni == "flannel" or (network.cni == CILIUM and not (recorded or facts[cilium.IS_INSTALLED])):
        yield "another plugin", _RESTORE_HINT
