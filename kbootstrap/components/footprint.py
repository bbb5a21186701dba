"""The services that kbootstrap runs on a host, and the removal of services that the host no longer needs."""

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import kube_apiserver, kube_controller_manager, kube_scheduler
from kbootstrap.components.daemons import DAEMONS, daemons
from kbootstrap.components.node import flannel, kube_proxy, network_policies
from kbootstrap.components.service import unit_path
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit

CONTROL_PLANE_UNITS = (kube_apiserver.UNIT, kube_controller_manager.UNIT, kube_scheduler.UNIT)

ALL_UNITS = tuple(unit for daemon in reversed(DAEMONS) for unit in (daemon.unit, *daemon.triggers))
"""All units in stop order: clients before the services that they use."""


def expected_units(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The names of kbootstrap's systemd units that should run on a host."""
    return tuple(daemon.unit for daemon in daemons(cluster, host))


def cleanup(ctx: HostContext) -> list[Step]:
    """Remove the services that the inventory no longer assigns to this host, once no daemon depends on them.

    This covers proxies and virtual IPs that were moved to another host or dropped, and a former control plane.
    etcd members and nodes are removed by `node remove`.
    """
    running = expected_units(ctx.cluster, ctx.host)
    leaves_flannel = ctx.host.is_node and flannel.UNIT not in running
    uses_flannel = ctx.host.is_node and ctx.cluster.settings.network.cni == "flannel"
    return [
        *(flannel.uninstall() if leaves_flannel else ()),
        *((flannel.remove_former_backend(ctx.cluster),) if uses_flannel else ()),
        *(kube_proxy.uninstall() if ctx.host.is_node and kube_proxy.UNIT not in running else ()),
        *((network_policies.REMOVE_RULES,) if ctx.host.is_node and network_policies.UNIT not in running else ()),
        *(
            RetiredUnit(unit_path(daemon.unit), daemon.files)
            for daemon in reversed(DAEMONS)
            if daemon.files is not None and daemon.unit not in running
        ),
    ]
