"""The marker files from which a cluster takes the defaults that depend on its history. Backups contain them."""

from collections.abc import Mapping

from kbootstrap.components import failover
from kbootstrap.components.node import reservations
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.file import File

MARKERS = (reservations.MARKER, failover.MARKER)
"""A new cluster has them all."""
MARKER_FACTS = tuple(PathState(marker.path) for marker in MARKERS)


def markers_of(cluster: Cluster, seen: Mapping[str, Facts]) -> tuple[File, ...]:
    """Return the markers that any control-plane or etcd host has."""
    keepers = [seen[host.name] for host in (*cluster.control_planes, *cluster.etcd_members) if host.name in seen]
    return tuple(one for one in MARKERS if any(facts.get(PathState(one.path), ABSENT).exists for facts in keepers))
