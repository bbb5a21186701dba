"""The layout of a cluster, by the tool that its inventory names."""

from kbootstrap.layouts.kubeadm import KUBEADM, KUBESPRAY
from kbootstrap.layouts.layout import Layout
from kbootstrap.model.cluster import Cluster

OWN = Layout()
LAYOUTS = {None: OWN, "kubeadm": KUBEADM, "kubespray": KUBESPRAY}


def layout_of(cluster: Cluster) -> Layout:
    """Return the layout of the tool that manages the cluster."""
    return LAYOUTS[cluster.settings.managed_by]
