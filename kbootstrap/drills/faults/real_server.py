"""The drill that kills the proxy on an LVS real server (a control-plane host) and keeps it stopped."""

from kbootstrap.components.endpoint import nginx
from kbootstrap.drills.faults.units import kill_and_stop_fault
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import NEW, met_within, outage
from kbootstrap.drills.model.prerequisites import real_servers
from kbootstrap.drills.results.result import EventKind
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.health.status.balancing import ipvs_entries, unused_by_directors

REMOVED = "no load balancer forwards to it"
REMOVAL_SECONDS = 5.0
"""keepalived checks every second, twice, with a one-second timeout (see `components/endpoint/keepalived.py`)."""

REMOVAL_TIMEOUT = 15.0


def _removed_from_lvs(ctx: DrillContext) -> str | None:
    """Return a description once every load balancer has removed the target host from its LVS table, else None."""
    directors = ctx.powered_on(ctx.cluster.load_balancers)
    tables = ctx.run_on(tuple(directors), lambda _name, host: read_facts(host, (VirtualServers(),)))
    for entry in unused_by_directors(ctx.cluster, ipvs_entries(ctx.cluster, tables)):
        if entry.server in ctx.targets and set(entry.hosts) == set(directors):
            return f"{', '.join(entry.hosts)}: {entry.server} is removed from the LVS table"
    return None


KILL = Drill(
    name="real-server-kill",
    title="The proxy to which LVS forwards on a control-plane host is killed",
    loses=nothing,
    budget=lambda _cluster: (outage("new connections", REMOVAL_SECONDS, *NEW), met_within(REMOVED, REMOVAL_SECONDS)),
    prepare=lambda ctx: kill_and_stop_fault(nginx.UNIT, ctx.cluster.control_planes[0], seconds=12.0),
    conditions=lambda _cluster: (Condition(REMOVED, REMOVAL_TIMEOUT, _removed_from_lvs, EventKind.DETECTED),),
    needs=real_servers,
)
