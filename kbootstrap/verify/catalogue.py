"""Selects the test files in `suites` to run for each host, for the cluster, and as live checks with test pods."""

from kbootstrap.components.store_auth import enabled_stores
from kbootstrap.health.status.balancing import is_director
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import (
    address_pools,
    enabled_addons,
    ingress_controllers,
    issuers,
    storage_classes,
)

_COMMON_HOST_SUITES = ("system", "files", "binaries", "certificates", "units", "sockets")
_CLUSTER_SUITES = ("api", "hosts", "endpoint", "etcd", "leaders", "nodes")
_LIVE_SUITES = ("pods", "network", "secrets")


def host_suites(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """Return the paths of the test files that apply to a host's roles, fastest first."""
    by_role = {
        "etcd": host.is_etcd,
        "control_plane": host.is_control_plane,
        "endpoint": host.is_node or (host.is_load_balancer and not is_director(cluster, host)),
        "director": is_director(cluster, host),
        "node": host.is_node,
    }
    wanted = (name for name, applies in by_role.items() if applies)
    return tuple(f"hosts/test_{name}.py" for name in (*_COMMON_HOST_SUITES, *wanted))


def cluster_suites(cluster: Cluster) -> tuple[str, ...]:
    """Return the paths of the cluster-wide test files, including those of the enabled add-ons."""
    more = [name for name in ("applications", "tenants") if getattr(cluster.settings, name)]
    addons = dict.fromkeys(
        instance.addon.name.replace("-", "_") for instance in enabled_addons(cluster.settings.addons)
    )
    return tuple(f"cluster/test_{name}.py" for name in (*_CLUSTER_SUITES, *more, *addons))


def live_suites(cluster: Cluster) -> tuple[str, ...]:
    """Return the paths of the test files that need test pods and apply to this cluster."""
    addons = cluster.settings.addons
    more = {
        "ingress": bool(ingress_controllers(addons)),
        "edge": bool(cluster.settings.applications),
        "registry": cluster.settings.registry.on,
        "policies": cluster.enforces_policies,
        "tenant_network": cluster.enforces_policies and bool(cluster.settings.tenants),
        "load_balancer": any(pool.auto_assign for pool in address_pools(addons).values()),
        "storage": bool(storage_classes(addons)),
        "certificates": bool(issuers(addons)),
        "stores": bool(enabled_stores(cluster)),
    }
    wanted = (name for name, enabled in more.items() if enabled)
    return tuple(f"live/test_{name}.py" for name in (*_LIVE_SUITES, *wanted))
