"""The cluster's keys: read from the control-plane hosts, and generated only for a new cluster."""

from collections.abc import Mapping
from datetime import datetime

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.authority import Pki
from kbootstrap.pki.create import create_pki


def cluster_keys(cluster: Cluster, facts: Mapping[str, Facts], now: datetime) -> Pki:
    """Return the hosts' keys, or new ones. Raises PkiUnusable rather than replacing keys that a cluster may need."""
    found = gather_pki(cluster, facts, now)
    return found or create_pki(cluster.name, now, cluster.settings.certificates.authority_days)
