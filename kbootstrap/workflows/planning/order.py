"""Keep the host order recorded on the hosts, even if the inventory is reordered.

Nearly every file contains a list of hosts, and the first host gets the VIP. A new order would change all these files
for no benefit.
"""

from collections.abc import Mapping
from dataclasses import replace

from kbootstrap.components.control_plane.etcd import INITIAL_CLUSTER
from kbootstrap.components.host.hosts_file import HOSTS_FILE
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.order import HostOrder
from kbootstrap.model.cluster import Cluster

RECORDED_ORDER = HostOrder(HOSTS_FILE, INITIAL_CLUSTER)
"""The fact that gives the recorded order, read from every host."""


def in_recorded_order(cluster: Cluster, seen: Mapping[str, Facts]) -> Cluster:
    """Return the cluster with its hosts in the order recorded by earlier runs. New hosts keep their position."""
    known = max((seen[name][RECORDED_ORDER] for name in sorted(seen)), key=len, default=())
    position = {name: number for number, name in enumerate(known)}
    existing = (host for host in cluster.hosts if host.name in position)
    ordered = iter(sorted(existing, key=lambda host: position[host.name]))
    return replace(cluster, hosts=tuple(next(ordered) if host.name in position else host for host in cluster.hosts))
