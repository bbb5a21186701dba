"""The order of the hosts, and the batches in which workers are changed."""

from collections.abc import Mapping
from dataclasses import replace

from kbootstrap.components.control_plane.etcd import INITIAL_CLUSTER
from kbootstrap.components.host.hosts_file import HOSTS_FILE
from kbootstrap.engine.playbook import Playbook
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.order import HostOrder
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Upgrades

RECORDED_ORDER = HostOrder(HOSTS_FILE, INITIAL_CLUSTER)
"""The fact that gives the recorded order, read from every host."""


def in_recorded_order(cluster: Cluster, facts: Mapping[str, Facts]) -> Cluster:
    """Return the cluster with its hosts in the order recorded by earlier runs. New hosts keep their position.

    Nearly every file contains a list of hosts, and the first host gets the VIP. A new order would change all these
    files for no benefit.
    """
    known = max((facts[name][RECORDED_ORDER] for name in sorted(facts)), key=len, default=())
    position = {name: number for number, name in enumerate(known)}
    existing = (host for host in cluster.hosts if host.name in position)
    ordered = iter(sorted(existing, key=lambda host: position[host.name]))
    return replace(cluster, hosts=tuple(next(ordered) if host.name in position else host for host in cluster.hosts))


def with_batch_settings(playbook: Playbook, upgrades: Upgrades) -> Playbook:
    """Return the playbook with the inventory's batch settings applied to its batched phases."""
    settings = {
        "serial": upgrades.batch,
        "pause_seconds": upgrades.pause_seconds,
        "max_failures": upgrades.max_failures,
    }
    phases = (phase.model_copy(update=settings) if phase.batched else phase for phase in playbook.phases)
    return playbook.model_copy(update={"phases": tuple(phases)})


def batch_groups(cluster: Cluster) -> dict[str, str]:
    """Return each host's batch group: a control-plane host is alone, and workers are grouped by zone."""
    label = cluster.settings.upgrades.apart
    return {
        host.name: host.name if host.is_control_plane else f"={host.labels.get(label, '')}" if label else ""
        for host in cluster.hosts
    }
