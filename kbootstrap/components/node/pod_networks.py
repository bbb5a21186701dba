"""The pod networks: flannel, Cilium, and a plugin of the user's own."""

from kbootstrap.components.node import cilium, flannel, flannel_faults
from kbootstrap.components.node.pod_network import PodNetwork, record_name
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import CILIUM

_MOVING_FLANNEL = PodNetwork(lambda ctx: [flannel.CLEAN_CNI_STATE, *record_name(ctx)])
"""flannel during a migration of the pod CIDR, in which routes and addresses may differ from the final ones."""

_BUILTIN = {
    "flannel": PodNetwork(
        _MOVING_FLANNEL.before_kubelet, flannel_faults.FACTS, flannel_faults.host_faults, flannel_faults.node_faults
    ),
    CILIUM: PodNetwork(facts=cilium.FACTS, host_faults=cilium.host_faults),
}


def pod_network_of(cluster: Cluster) -> PodNetwork:
    """Return the pod network that the inventory names."""
    network = cluster.settings.network
    if network.cni == "flannel" and network.former_pods:
        return _MOVING_FLANNEL
    return _BUILTIN.get(network.cni, PodNetwork())
