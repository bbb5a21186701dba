"""The services that kbootstrap runs on a host, and the removal of services that the host no longer needs."""

from collections.abc import Mapping
from pathlib import PurePosixPath
from types import MappingProxyType

from kbootstrap.components.cluster.admin import KUBECTL_COMMAND
from kbootstrap.components.control_plane import backup, etcd, kube_apiserver, kube_controller_manager, kube_scheduler
from kbootstrap.components.daemons import daemons
from kbootstrap.components.endpoint import edge, keepalived, lvs, nginx
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.monitoring import logs, metrics
from kbootstrap.components.node import containerd, flannel, kube_proxy, kubelet, network_policies
from kbootstrap.components.registry import copies, registry
from kbootstrap.components.service import unit_path
from kbootstrap.components.site import Site
from kbootstrap.facts.kubernetes.api import ADMIN_CONF
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.steps.step import REPLACED, Step
from kbootstrap.steps.unit import Retired

CONTROL_PLANE_UNITS = (kube_apiserver.UNIT, kube_controller_manager.UNIT, kube_scheduler.UNIT)

ALL_UNITS = (
    *metrics.UNITS,
    logs.UNIT,
    backup.TIMER,
    backup.SERVICE,
    backup.FAILED,
    kubelet.UNIT,
    kube_proxy.UNIT,
    flannel.UNIT,
    network_policies.UNIT,
    keepalived.UNIT,
    lvs.ADDRESS_UNIT,
    edge.UNIT,
    *registry.UNITS,
    endpoint.UNIT,
    nginx.UNIT,
    kube_scheduler.UNIT,
    kube_controller_manager.UNIT,
    kube_apiserver.UNIT,
    etcd.UNIT,
    containerd.UNIT,
)
"""All units in stop order: clients before the services that they use."""


def units(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The services that should run on a host."""
    return tuple(daemon.unit for daemon in daemons(cluster, host))


_RETIRED: Mapping[str, tuple[PurePosixPath, ...]] = MappingProxyType(
    {
        metrics.AGENT_UNIT: (metrics.CONFIG, metrics.UNSENT),
        metrics.OWN_UNIT: (metrics.OWN_SCRIPT,),
        metrics.EXPORTER_UNIT: (),
        logs.UNIT: (logs.SCRIPT, logs.SENT),
        network_policies.UNIT: (network_policies.KUBECONFIG,),
        keepalived.UNIT: (keepalived.CONFIG, keepalived.MASQUERADE),
        lvs.ADDRESS_UNIT: (),
        edge.UNIT: (edge.FOLDER, edge.ROTATION),
        registry.NGINX_UNIT: (),
        copies.UNIT: (),
        copies.ROOM_UNIT: (copies.PROGRAM,),
        registry.UNIT: (registry.FOLDER,),
        endpoint.UNIT: (),
        nginx.UNIT: (nginx.CONFIG, endpoint.SERVERS),
        kube_scheduler.UNIT: (kube_scheduler.KUBECONFIG,),
        kube_controller_manager.UNIT: (kube_controller_manager.KUBECONFIG,),
        kube_apiserver.UNIT: (
            ADMIN_CONF,
            KUBECTL_COMMAND,
            kube_apiserver.FOLDER,
            *(path.with_name(f"{path.name}{end}") for path in kube_apiserver.CERTIFICATES for end in (".crt", ".key")),
            paths.CA_KEY,
            paths.ETCD_CA_KEY,
            paths.FRONT_PROXY_CA_KEY,
            paths.SERVICE_ACCOUNT_PRIVATE,
            paths.ENCRYPTION_CONFIG,
            *(directory / REPLACED for directory in (paths.KUBERNETES, paths.PKI, paths.ETCD_CA_KEY.parent)),
        ),
    }
)
"""The units that are removed with a role or a setting, and their files. An apiserver's files give full control of the
cluster. etcd members and nodes are removed by `node remove`. The registry's images stay: they are user data."""


def retired(site: Site) -> list[Step]:
    """Remove what the host ran for an earlier inventory, once no daemon depends on it.

    This covers proxies and virtual IPs that were moved to another host or dropped, and a former control plane.
    """
    running = units(site.cluster, site.host)
    leaves_flannel = site.host.is_node and flannel.UNIT not in running
    return [
        *(flannel.retired() if leaves_flannel else ()),
        *((network_policies.retired(),) if site.host.is_node and network_policies.UNIT not in running else ()),
        *(Retired(unit_path(unit), files) for unit, files in _RETIRED.items() if unit not in running),
    ]
