"""The drill that freezes a daemon with SIGSTOP, under one name for each daemon that the watchdog restarts."""

from dataclasses import replace
from functools import partial

from kbootstrap.components.monitoring import watchdog
from kbootstrap.drills.faults.control_plane import select_target
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Fault
from kbootstrap.drills.model.losses import node_not_ready, nothing
from kbootstrap.drills.model.measure import READS, WRITES, detection_seconds, outage
from kbootstrap.drills.model.prerequisites import (
    control_plane_to_spare,
    holder_to_spare,
    proxied_vip,
    quorum_to_spare,
    several_workers,
)
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import sh

FAULT_SECONDS = 15.0
OUTAGE_SECONDS = 5.0
POLL_SECONDS = 1

_NODE_DAEMONS = ("containerd", "kubelet")


def _worker(ctx: DrillContext) -> Host:
    return min((host for host in ctx.cluster.hosts if host.is_worker), key=lambda host: host.is_control_plane)


def _etcd_leader(ctx: DrillContext) -> Host:
    return ctx.etcd_leader


def _spare_proxy(cluster: Cluster) -> str | None:
    return proxied_vip(cluster) or holder_to_spare(cluster)


def _evicted(cluster: Cluster) -> str | None:
    return node_not_ready(cluster, cluster.nodes)


_TARGETS = {
    "etcd": ("The etcd leader hangs", _etcd_leader, quorum_to_spare),
    "apiserver": ("An apiserver hangs", select_target, control_plane_to_spare),
    "kubelet": ("The kubelet of a worker hangs", _worker, several_workers),
    "containerd": ("containerd hangs on a worker", _worker, several_workers),
    "nginx": ("The proxy hangs on the VIP holder", DrillContext.replaceable_holder, _spare_proxy),
    "keepalived": ("keepalived hangs on the VIP holder", DrillContext.replaceable_holder, holder_to_spare),
}


def _freeze(name: str, ctx: DrillContext) -> Fault:
    """Build the fault. On a host with the watchdog, it lasts until the daemon is restarted."""
    unit, host = watchdog.WATCHED[name], _TARGETS[name][1](ctx).name
    # Their units also hold processes of pods: shims and mount helpers.
    signal = partial(ctx.layout.kill, unit, main_only=name in _NODE_DAEMONS)
    undo = sh(t"{signal('CONT')} || true\n{ctx.layout.start(unit)}")
    fault = Fault(f"freeze {name} on {host}", (host,), {host: signal("STOP")}, {host: undo}, FAULT_SECONDS)
    connection = ctx.connections[host]
    if not connection.run(sh(t"systemctl cat {watchdog.UNIT}")).ok:
        return fault
    main_process = sh(t"systemctl show --property=MainPID --value {unit}")
    frozen = connection.run(main_process).require().text

    def restarted(_ctx: DrillContext) -> str | None:
        now = ctx.try_run(connection, sh(t"sleep {POLL_SECONDS}; {main_process}"))
        return None if now in (None, "0", frozen) else f"{name} was restarted on {host}"

    seconds = watchdog.restart_seconds(ctx.cluster, unit) + 2 * POLL_SECONDS
    return replace(fault, expected=(Condition(f"{name} is restarted", seconds, restarted),))


DRILLS = tuple(
    Drill(
        name=f"{name}-hang",
        title=title,
        loses=_evicted if name in _NODE_DAEMONS else nothing,
        budget=lambda cluster: (outage("requests", detection_seconds(cluster, OUTAGE_SECONDS), *READS, *WRITES),),
        prepare=partial(_freeze, name),
        needs=needs,
        in_suite=False,
        limits_pods=True,
        stalls_watches=name == "etcd",
    )
    for name, (title, _, needs) in _TARGETS.items()
)
