"""The daemons of a cluster: where each runs, and its units, binaries, credentials, files and health endpoint.

`preflight`, `up`, `status`, `verify`, `certs check`, `reset` and `restore` all read this table. Ports are in
model/reference/ports.py, and the state that the daemons of a node keep in its kernel is in node/data_path.py.

A daemon that older clusters lack is `optional`, so that they stay healthy until their next `up`.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from kbootstrap.checks import endpoints
from kbootstrap.components import binaries, reporting
from kbootstrap.components.binaries import Binaries
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.cluster import renewal, volume_backup
from kbootstrap.components.cluster.admin import KUBECTL_COMMAND
from kbootstrap.components.control_plane import authorization, etcd, kube_apiserver, kube_scheduler
from kbootstrap.components.control_plane import kube_controller_manager as manager
from kbootstrap.components.credentials import unpacked_files
from kbootstrap.components.endpoint import edge, fitness, keepalived, lvs, nginx
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.etcd import backup, defrag, snapshot_schedule
from kbootstrap.components.monitoring import logs, metrics, watchdog
from kbootstrap.components.node import (
    containerd,
    flannel,
    kube_proxy,
    kubelet,
    network_policies,
    node_ports,
    registries,
)
from kbootstrap.components.registry import registry, replication
from kbootstrap.components.shell.scripts import script_paths
from kbootstrap.facts.installed.health import Health
from kbootstrap.facts.system.hangs import HungUnits
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import (
    Cluster,
    Host,
    backs_up_volumes,
    has_application_proxy,
    has_proxy,
    has_registry,
    holds_vip,
    is_real_server,
    takes_snapshots,
)
from kbootstrap.model.edge import filters_node_ports
from kbootstrap.model.sections.addons import has_kube_router, implies_kube_router, settings_of
from kbootstrap.model.sections.flag_files import files_directory
from kbootstrap.pki import paths
from kbootstrap.steps.step import REPLACED


@dataclass(frozen=True, slots=True)
class Daemon:
    """A systemd unit that kbootstrap installs, and the hosts on which it should run."""

    unit: str
    runs_on: Callable[[Cluster, Host], bool]
    health: Health | None = None
    credentials: tuple[PurePosixPath, ...] = ()
    """The certificates and kubeconfigs that it cannot work without."""
    binaries: tuple[Binaries, ...] = ()
    files: tuple[PurePosixPath, ...] | None = ()
    """What `up` deletes with the unit when the host no longer needs it. None if other code removes the unit."""
    triggers: tuple[str, ...] = ()
    """The one-shot units that it starts."""
    stops_for_restore: bool = False
    """Whether it caches API objects, or would back up a half-restored cluster."""
    optional: bool = False
    """Whether it is expected only where its unit file exists, as a cluster may be healthy without it."""


def _certificates(*stems: PurePosixPath) -> tuple[PurePosixPath, ...]:
    return tuple(stem.with_suffix(".crt") for stem in stems)


def _on_control_plane(_cluster: Cluster, host: Host) -> bool:
    return host.is_control_plane


def _on_nodes(_cluster: Cluster, host: Host) -> bool:
    return host.is_node


def _with_addon(name: str) -> Callable[[Cluster, Host], bool]:
    return lambda cluster, _: settings_of(cluster.settings.addons, name) is not None


_APISERVER_FILES = (
    ADMIN_CONF,
    KUBECTL_COMMAND,
    kube_apiserver.DIRECTORY,
    *map(files_directory, ("kube_apiserver", "kube_controller_manager", "kube_scheduler")),
    *(path for stem in kube_apiserver.CERTIFICATES for path in key_pair(stem)),
    paths.CA_KEY,
    paths.ETCD_CA_KEY,
    paths.FRONT_PROXY_CA_KEY,
    paths.SERVICE_ACCOUNT_PRIVATE,
    paths.ROTATION,
    paths.ENCRYPTION_CONFIG,
    *(directory / REPLACED for directory in (paths.KUBERNETES, paths.PKI, paths.ETCD_CA_KEY.parent)),
)
"""They give full control of the cluster, so they must not stay on a former control-plane host."""

DAEMONS = (
    Daemon(
        etcd.UNIT,
        lambda _, host: host.is_etcd,
        credentials=(paths.ETCD_CA_CERTIFICATE, *_certificates(etcd.SERVER, etcd.PEER, etcd.HEALTH_CLIENT)),
        binaries=(binaries.ETCD,),
        files=None,
    ),
    Daemon(
        backup.TIMER,
        lambda cluster, host: host.is_etcd and cluster.settings.backup.schedule is not None,
        binaries=(binaries.AGE,),
        files=None,
        triggers=(backup.SERVICE, backup.FAILURE_SERVICE),
        stops_for_restore=True,
    ),
    Daemon(
        snapshot_schedule.TIMER,
        takes_snapshots,
        files=None,
        triggers=(snapshot_schedule.SERVICE,),
        stops_for_restore=True,
        optional=True,
    ),
    Daemon(
        backup.RECORDER,
        lambda cluster, host: host.is_etcd and cluster.settings.backup.continuous,
        files=None,
        stops_for_restore=True,
    ),
    Daemon(
        volume_backup.TIMER,
        lambda cluster, host: (
            backs_up_volumes(cluster, host) and bool(volume_backup.schedule_of(cluster.settings.backup))
        ),
        files=None,
        triggers=(volume_backup.SERVICE,),
        stops_for_restore=True,
    ),
    Daemon(
        defrag.TIMER,
        lambda cluster, host: host.is_etcd and cluster.settings.etcd.defrag.schedule is not None,
        files=None,
        triggers=(defrag.SERVICE,),
    ),
    Daemon(authorization.UNIT, _on_control_plane, files=(authorization.DIRECTORY,), optional=True),
    Daemon(
        kube_apiserver.UNIT,
        _on_control_plane,
        credentials=(
            paths.ETCD_CA_CERTIFICATE,
            paths.FRONT_PROXY_CA_CERTIFICATE,
            *_certificates(*kube_apiserver.CERTIFICATES),
            ADMIN_CONF,
        ),
        binaries=(binaries.APISERVER, binaries.KUBECTL),
        files=_APISERVER_FILES,
        stops_for_restore=True,
    ),
    *(
        Daemon(
            unit,
            _on_control_plane,
            Health(url),
            (kubeconfig,),
            (binary,),
            (kubeconfig, *unpacked_files(kubeconfig)),
            stops_for_restore=True,
        )
        for unit, url, kubeconfig, binary in (
            (manager.UNIT, endpoints.CONTROLLER_MANAGER, manager.KUBECONFIG, binaries.CONTROLLER_MANAGER),
            (kube_scheduler.UNIT, endpoints.SCHEDULER, kube_scheduler.KUBECONFIG, binaries.SCHEDULER),
        )
    ),
    Daemon(nginx.UNIT, has_proxy, files=(nginx.CONFIG, endpoint.SERVERS)),
    Daemon(endpoint.UNIT, has_proxy, files=(endpoint.SCRIPT, endpoint.JOB.config)),
    Daemon(
        endpoint.NODE_UNIT,
        lambda cluster, host: host.is_node and not has_proxy(cluster, host),
        files=None,
        optional=True,
    ),
    Daemon(registry.UNIT, has_registry, binaries=(binaries.REGISTRY,), files=(registry.DIRECTORY,)),  # images stay
    Daemon(replication.FREE_SPACE_UNIT, has_registry, files=script_paths(replication.PROGRAM)),
    Daemon(replication.UNIT, has_registry, binaries=(binaries.SYNCTHING,)),
    Daemon(registry.NGINX_UNIT, has_registry),
    Daemon(edge.UNIT, has_application_proxy, files=(edge.DIRECTORY, edge.ROTATION)),
    Daemon(node_ports.UNIT, filters_node_ports, files=(node_ports.RULES,), optional=True),
    Daemon(lvs.ADDRESS_UNIT, is_real_server),
    Daemon(
        fitness.UNIT, holds_vip, files=(fitness.JOB.config, fitness.ALIVE_SCRIPT, fitness.USEFUL_SCRIPT), optional=True
    ),
    Daemon(keepalived.UNIT, holds_vip, files=(keepalived.CONFIG, keepalived.MASQUERADE, keepalived.FIND_LINKS)),
    Daemon(
        containerd.UNIT,
        _on_nodes,
        credentials=(registries.CLIENT[0],),
        binaries=(binaries.CONTAINERD, binaries.RUNC, binaries.CRICTL, binaries.CNI_PLUGINS),
        files=None,
    ),
    Daemon(
        kubelet.UNIT,
        _on_nodes,
        Health(endpoints.KUBELET),
        credentials=(paths.CA_CERTIFICATE, kubelet.KUBECONFIG, *_certificates(kubelet.SERVING)),
        binaries=(binaries.KUBELET,),
        files=None,
        stops_for_restore=True,
    ),
    Daemon(
        kube_proxy.UNIT,
        lambda cluster, host: host.is_node and cluster.settings.has_kube_proxy,
        Health(endpoints.KUBE_PROXY),
        credentials=(kube_proxy.KUBECONFIG,),
        binaries=(binaries.KUBE_PROXY,),
        files=None,
        stops_for_restore=True,
    ),
    Daemon(
        flannel.UNIT,
        lambda cluster, host: host.is_node and cluster.settings.network.has_flannel,
        credentials=(flannel.KUBECONFIG,),
        binaries=(binaries.FLANNEL,),
        files=None,
        stops_for_restore=True,
    ),
    Daemon(
        network_policies.UNIT,
        lambda cluster, host: host.is_node and has_kube_router(cluster.settings.addons),
        Health(endpoints.KUBE_ROUTER),
        credentials=(network_policies.KUBECONFIG,),
        binaries=(binaries.KUBE_ROUTER,),
        files=network_policies.FILES,
        stops_for_restore=True,
    ),
    Daemon(
        logs.UNIT,
        _with_addon(logs.ADDON),
        credentials=(reporting.CERTIFICATE,),
        files=(*script_paths(logs.SCRIPT), logs.UPLOAD_STATE),
    ),
    Daemon(
        metrics.EXPORTER_UNIT,
        _with_addon(metrics.ADDON),
        binaries=(binaries.NODE_EXPORTER,),
        files=(metrics.EXPORTER_LOGINS,),
    ),
    Daemon(metrics.TEXTFILE_UNIT, _with_addon(metrics.ADDON), files=script_paths(metrics.TEXTFILE_SCRIPT)),
    Daemon(
        metrics.AGENT_UNIT,
        _with_addon(metrics.ADDON),
        credentials=(reporting.CERTIFICATE,),
        binaries=(binaries.VMAGENT,),
        files=(metrics.CONFIG, metrics.UNSENT),
    ),
    Daemon(watchdog.UNIT, lambda _cluster, _host: True, optional=True),
    Daemon(
        renewal.TIMER,
        lambda cluster, _: cluster.settings.certificates.auto_renew,
        files=None,
        triggers=(renewal.SERVICE,),
        optional=True,
    ),
)
"""Every daemon of any release, in start order. Keep an obsolete one here, running on no host, so that it is removed."""

HANGS = HungUnits(tuple(daemon.unit for daemon in DAEMONS), watchdog.UNIT, watchdog.DIRECTORY)
"""Any daemon can be found frozen, also one that the watchdog does not restart."""


def daemons(cluster: Cluster, host: Host) -> Iterator[Daemon]:
    """The daemons that should run on a host."""
    layout = layout_of(cluster)
    for daemon in DAEMONS:
        if not (daemon.runs_on(cluster, host) and layout.has_daemon(daemon.unit)):
            continue
        if daemon.unit == kube_apiserver.UNIT:
            yield replace(daemon, health=Health(endpoints.apiserver(cluster, host), paths.CA_CERTIFICATE))
        elif daemon.unit == containerd.UNIT and not cluster.settings.registry.on:
            yield replace(daemon, credentials=())
        elif _is_only_a_default(cluster, daemon.unit):
            yield replace(daemon, optional=True)
        else:
            yield daemon


def _is_only_a_default(cluster: Cluster, unit: str) -> bool:
    """Whether nothing in the inventory asks for a unit, so that a cluster may not have got it yet."""
    wanted = cluster.settings.backup
    if unit == network_policies.UNIT:
        return implies_kube_router(cluster.settings.addons)
    if unit == volume_backup.TIMER and wanted.is_default("volumes"):
        return True
    return unit in (backup.TIMER, volume_backup.TIMER) and wanted.is_default("schedule")


def credentials(cluster: Cluster, host: Host) -> set[PurePosixPath]:
    """The certificates and kubeconfigs that a host must have for its daemons."""
    needed = {path for daemon in daemons(cluster, host) if not daemon.optional for path in daemon.credentials}
    return layout_of(cluster).credentials(needed)


def issuer(credential: PurePosixPath) -> PurePosixPath:
    """The path of the CA certificate that signs the certificate or kubeconfig at `credential`."""
    stem = credential.with_suffix("")
    if stem.parent == paths.ETCD_CA_CERTIFICATE.parent or stem == kube_apiserver.ETCD_CLIENT:
        return paths.ETCD_CA_CERTIFICATE
    return paths.FRONT_PROXY_CA_CERTIFICATE if stem == kube_apiserver.FRONT_PROXY_CLIENT else paths.CA_CERTIFICATE
