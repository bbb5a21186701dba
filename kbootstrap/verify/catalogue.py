"""Selects the suites for each subject. The suites themselves are in the directory `suites`."""

from collections.abc import Callable

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import chosen, ingress_controllers, issuers, storage_classes
from kbootstrap.verify.layout import is_director

_HOST_SUITES: dict[str, Callable[[Cluster, Host], bool]] = {
    "system": lambda _cluster, _host: True,
    "files": lambda _cluster, _host: True,
    "binaries": lambda _cluster, _host: True,
    "certificates": lambda _cluster, _host: True,
    "units": lambda _cluster, _host: True,
    "sockets": lambda _cluster, _host: True,
    "etcd": lambda _cluster, host: host.is_etcd,
    "control_plane": lambda _cluster, host: host.is_control_plane,
    "endpoint": lambda cluster, host: host.is_node or (host.is_load_balancer and not is_director(cluster, host)),
    "director": is_director,
    "node": lambda _cluster, host: host.is_node,
}

_CLUSTER_SUITES = ("api", "hosts", "endpoint", "etcd", "leaders", "nodes")
_LIVE_SUITES = ("pods", "network", "secrets")


def host_suites(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The suites for a host's roles, fastest first."""
    return tuple(f"hosts/test_{name}.py" for name, applies in _HOST_SUITES.items() if applies(cluster, host))


def cluster_suites(cluster: Cluster) -> tuple[str, ...]:
    """The cluster-wide suites."""
    more = [name for name in ("applications", "tenants") if getattr(cluster.settings, name)]
    addons = dict.fromkeys(instance.addon.name.replace("-", "_") for instance in chosen(cluster.settings.addons))
    return tuple(f"cluster/test_{name}.py" for name in (*_CLUSTER_SUITES, *more, *addons))


def live_suites(cluster: Cluster) -> tuple[str, ...]:
    """The suites that need test pods."""
    addons = cluster.settings.addons
    more = {
        "ingress": bool(ingress_controllers(addons)),
        "policies": cluster.enforces_policies,
        "tenant_network": cluster.enforces_policies and bool(cluster.settings.tenants),
        "storage": bool(storage_classes(addons)),
        "certificates": bool(issuers(addons)),
    }
    wanted = (name for name, enabled in more.items() if enabled)
    return tuple(f"live/test_{name}.py" for name in (*_LIVE_SUITES, *wanted))
