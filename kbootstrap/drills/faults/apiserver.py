"""Drills that stop or kill an apiserver."""

from kbootstrap.components.control_plane.kube_apiserver import UNIT
from kbootstrap.drills.faults.units import kill_fault, stop_fault
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import APPLICATION, EDGE, READS, WRITES, no_failures, outage
from kbootstrap.drills.model.prerequisites import several_control_planes
from kbootstrap.model.cluster import Host

AFTER_STOP_SECONDS = 5.0
"""Observation time after the shutdown delay, during which the apiserver keeps serving."""


def _select_target(ctx: DrillContext) -> Host:
    """Select a control-plane host to disrupt, if possible not the VIP holder, whose proxy another drill covers."""
    hosts = ctx.cluster.control_planes
    return next((host for host in hosts if host.name not in ctx.status.endpoint.vip_holders), hosts[0])


def _stop(ctx: DrillContext) -> Fault:
    delay = ctx.cluster.settings.kube_apiserver.shutdown_delay_seconds
    return stop_fault(UNIT, _select_target(ctx), delay + AFTER_STOP_SECONDS, ctx.layout)


STOP = Drill(
    name="apiserver-stop",
    title="An apiserver is stopped gracefully, as for maintenance",
    loses=nothing,
    budget=lambda _cluster: (no_failures(*READS, *WRITES, *APPLICATION, *EDGE),),
    prepare=_stop,
    needs=several_control_planes,
)

KILL = Drill(
    name="apiserver-kill",
    title="An apiserver is killed",
    loses=nothing,
    budget=lambda _cluster: (outage("requests", 1, *READS, *WRITES),),
    prepare=lambda ctx: kill_fault(UNIT, _select_target(ctx), layout=ctx.layout),
    limits_pods=True,
    needs=several_control_planes,
)
