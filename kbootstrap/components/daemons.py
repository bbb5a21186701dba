"""The daemons of a host: where each runs, its health endpoint, and the credentials that it cannot work without.

`status`, the end of `up`, `verify` and `certs check` all read this table. node/data_path.py has the state that the
daemons of a node keep in its kernel.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.checks import endpoints
from kbootstrap.components.control_plane import backup, etcd, kube_apiserver, kube_controller_manager, kube_scheduler
from kbootstrap.components.endpoint import edge, keepalived, lvs, nginx
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.host.packages import has_edge, has_proxy, has_registry
from kbootstrap.components.monitoring import reports
from kbootstrap.components.node import containerd, flannel, kube_proxy, kubelet, network_policies
from kbootstrap.components.registry import registry
from kbootstrap.facts.installed.health import Health
from kbootstrap.facts.kubernetes.api import ADMIN_CONF
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import enforce_policies
from kbootstrap.pki import paths


@dataclass(frozen=True, slots=True)
class Daemon:
    """A systemd unit that should run. `credentials` are certificates and kubeconfigs."""

    unit: str
    health: Health | None = None
    credentials: tuple[PurePosixPath, ...] = ()


def daemons(cluster: Cluster, host: Host) -> Iterator[Daemon]:
    """The daemons that should run on a host."""
    if host.is_etcd:
        certificates = _certificates(etcd.SERVER, etcd.PEER, etcd.HEALTH_CLIENT)
        yield Daemon(etcd.UNIT, credentials=(paths.ETCD_CA_CERTIFICATE, *certificates))
    if host.is_etcd and cluster.settings.backup.schedule is not None:
        yield Daemon(backup.TIMER)
    if host.is_control_plane:
        yield from _control_plane(cluster, host)
    yield from map(Daemon, _endpoint_units(cluster, host))
    if host.is_node:
        yield from _node(cluster)
    yield from map(Daemon, reports.units(cluster))


def _control_plane(cluster: Cluster, host: Host) -> Iterator[Daemon]:
    yield Daemon(
        kube_apiserver.UNIT,
        Health(endpoints.apiserver(cluster, host), paths.CA_CERTIFICATE),
        (
            paths.ETCD_CA_CERTIFICATE,
            paths.FRONT_PROXY_CA_CERTIFICATE,
            *_certificates(*kube_apiserver.CERTIFICATES),
            ADMIN_CONF,
        ),
    )
    manager = kube_controller_manager
    yield Daemon(manager.UNIT, Health(endpoints.CONTROLLER_MANAGER), (manager.KUBECONFIG,))
    yield Daemon(kube_scheduler.UNIT, Health(endpoints.SCHEDULER), (kube_scheduler.KUBECONFIG,))


def _endpoint_units(cluster: Cluster, host: Host) -> Iterator[str]:
    if has_registry(cluster, host):
        yield from registry.UNITS
    if has_proxy(cluster, host):
        yield from (nginx.UNIT, endpoint.UNIT)
    if has_edge(cluster, host):
        yield edge.UNIT
    if host in cluster.vip_hosts:
        yield keepalived.UNIT
    if host.is_control_plane and cluster.lvs is not None and cluster.lvs.method != "nat":
        yield lvs.ADDRESS_UNIT


def _node(cluster: Cluster) -> Iterator[Daemon]:
    yield Daemon(containerd.UNIT)
    credentials = (paths.CA_CERTIFICATE, kubelet.KUBECONFIG, *_certificates(kubelet.SERVING))
    yield Daemon(kubelet.UNIT, Health(endpoints.KUBELET), credentials)
    yield Daemon(kube_proxy.UNIT, Health(endpoints.KUBE_PROXY), (kube_proxy.KUBECONFIG,))
    if cluster.settings.network.has_flannel:
        yield Daemon(flannel.UNIT, credentials=(flannel.KUBECONFIG,))
    if enforce_policies(cluster.settings.addons):
        yield Daemon(network_policies.UNIT, Health(endpoints.KUBE_ROUTER), (network_policies.KUBECONFIG,))


def _certificates(*stems: PurePosixPath) -> tuple[PurePosixPath, ...]:
    return tuple(stem.with_suffix(".crt") for stem in stems)
