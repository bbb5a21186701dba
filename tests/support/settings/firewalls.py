"""Clusters with managed firewalls."""

from dataclasses import replace
from typing import Any

from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.sections.settings import Settings
from tests.support.preflight_facts import VIP, cluster, host


def managed(*, balancers: bool = False, **more: Any) -> Cluster:
    endpoint = {"vip": str(VIP), **({"mode": "external"} if balancers else {})}
    section = {"firewall": "manage", "firewall_clients": ["198.18.5.0/24"]}
    made = cluster(Settings.model_validate({"endpoint": endpoint, "host": section, **more}))
    return replace(made, hosts=(*made.hosts, host("lb1", 91, Role.LOAD_BALANCER))) if balancers else made
