"""Drills that stop keepalived or a proxy on the VIP holder, or hand the VIP over to another host."""

from collections.abc import Callable

from kbootstrap.components.endpoint import edge, keepalived, nginx
from kbootstrap.components.endpoint.handover import drain_vips
from kbootstrap.drills.faults.units import stop_fault
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Fault, Rule
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import (
    NEW,
    READS,
    WRITES,
    detection_seconds,
    edge_outage,
    met_within,
    no_broken_connections,
    outage,
)
from kbootstrap.drills.model.prerequisites import applications, proxied_vip, vip
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh

NEW_HOLDER = "another host holds the VIP"
CONNECTIONS_SURVIVE = "open connections survive"
HAND_OVER_SECONDS = 0.5
STOPPED_SECONDS = 2


def _elsewhere(ctx: DrillContext) -> str | None:
    holders = ctx.holders - {ctx.holder.name}
    return f"{', '.join(holders)} has the VIP" if holders else None


KEEPALIVED = Drill(
    name="keepalived-stop",
    title="keepalived is stopped on the VIP holder",
    loses=nothing,
    budget=lambda cluster: (outage("requests", 1, *READS, *WRITES), *edge_outage(cluster, 1)),
    prepare=lambda ctx: stop_fault(keepalived.UNIT, ctx.replaceable_holder()),
    needs=vip,
)


def _proxy_stop(name: str, title: str, unit: str, needs: Callable[[Cluster], str | None]) -> Drill:
    """Build a drill that stops the API or application proxy. The host releases its VIPs, affecting clients of both."""

    def budget(cluster: Cluster) -> tuple[Rule, ...]:
        seconds = detection_seconds(cluster, STOPPED_SECONDS)
        return (outage("requests", seconds, *READS, *WRITES), *edge_outage(cluster, seconds))

    return Drill(
        name=name,
        title=title,
        loses=nothing,
        budget=budget,
        prepare=lambda ctx: stop_fault(unit, ctx.replaceable_holder(), seconds=12.0),
        needs=needs,
    )


NGINX = _proxy_stop("nginx-stop", "The proxy is stopped on the VIP holder", nginx.UNIT, proxied_vip)

EDGE = _proxy_stop(
    "edge-stop",
    "The application proxy is stopped on the load balancer that holds the VIP",
    edge.UNIT,
    applications,
)


def _hand_over(ctx: DrillContext) -> Fault:
    """Build the fault that hands the VIP over, as before maintenance. The restarted keepalived does not preempt."""
    host = ctx.replaceable_holder().name
    drain = drain_vips(ctx.cluster.with_vips6(ctx.cluster.vips))
    return Fault(
        title=f"{host} hands the VIP over",
        hosts=(host,),
        inject={host: sh(t"{drain}\nsystemctl restart --no-block {keepalived.UNIT}")},
        undo={host: OWN.start(keepalived.UNIT)},
    )


def _hand_over_budget(cluster: Cluster) -> tuple[Rule, ...]:
    """Return the limits for a VIP handover. Synced LVS connections survive it; those through an Nginx do not."""
    elsewhere = met_within(NEW_HOLDER, 5)
    if not cluster.load_balancers:
        return (outage("requests", HAND_OVER_SECONDS, *READS, *WRITES), elsewhere)
    named = edge_outage(cluster, HAND_OVER_SECONDS)
    if cluster.lvs is None or not cluster.lvs.connection_sync:
        return (outage("new connections", HAND_OVER_SECONDS, *NEW), *named, elsewhere)
    return (
        outage("requests", HAND_OVER_SECONDS, *READS, *WRITES),
        *named,
        elsewhere,
        no_broken_connections(CONNECTIONS_SURVIVE),
    )


HAND_OVER = Drill(
    name="vip-handover",
    title="The VIP is handed over, as before maintenance",
    loses=nothing,
    budget=_hand_over_budget,
    prepare=_hand_over,
    conditions=lambda _cluster: (Condition(NEW_HOLDER, 10, _elsewhere),),
    needs=vip,
)
