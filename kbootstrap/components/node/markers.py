"""The marker files from which a cluster takes the defaults that depend on its history. Backups contain them.

A new default that workloads can observe also needs its row in docs/reference/kubeadm-differences.md.
"""

from collections.abc import Collection, Mapping, Sequence

from kbootstrap.components import failover
from kbootstrap.components.node import reservations
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import ClusterRemnants
from kbootstrap.facts.system.paths import ABSENT, STATE_DIR, PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.file import File

KUBEADM_DEFAULTS = File(STATE_DIR / "kubeadm-defaults", b"This cluster was created with kubeadm's defaults.\n")
"""Clusters without it keep their strict token lifetime, and CoreDNS's former port beside the new one."""
DNS_PORT = File(STATE_DIR / "dns-port", b"The DNS Service of this cluster forwards to port 53.\n")
ISOLATED = File(STATE_DIR / "isolated", b"This cluster is a copy that was restored while its original was running.\n")
"""Only a restore sets it, and backups do not contain it: see isolation.py."""
VOLUME_BACKUPS = File(STATE_DIR / "backs-up-volumes", b"The nodes of this cluster back up their volumes.\n")
"""Clusters without it give their nodes a target's account only if the inventory says so."""
POLICIES = File(STATE_DIR / "enforces-policies", b"kube-router enforces the NetworkPolicies of this cluster.\n")

MARKERS = (reservations.MARKER, failover.MARKER, KUBEADM_DEFAULTS, DNS_PORT, VOLUME_BACKUPS, POLICIES)
"""A new cluster has all that its inventory allows."""
MARKER_FACTS = tuple(PathState(marker.path) for marker in MARKERS)


def markers_of(cluster: Cluster, facts: Mapping[str, Facts], among: Sequence[File] = MARKERS) -> tuple[File, ...]:
    """Return the markers that at least half of the installed control-plane and etcd hosts have.

    A host that was away when a marker was removed therefore does not bring it back.
    """
    keepers = [
        facts[host.name] for host in cluster.hosts if (host.is_control_plane or host.is_etcd) and host.name in facts
    ]

    def is_kept(marker: File) -> bool:
        without = [facts for facts in keepers if not facts.get(PathState(marker.path), ABSENT).exists]
        return len(keepers) - len(without) >= max(1, sum(bool(facts.get(ClusterRemnants(), ())) for facts in without))

    return tuple(filter(is_kept, among))


def has_fast_failover(cluster: Cluster, markers: Collection[File]) -> bool:
    """Whether a cluster with these markers gets the fast failover timing."""
    timing = cluster.settings.failover.timing
    return timing == "fast" if timing else failover.MARKER in markers
