"""The drill that powers off the node that announces the address of a Service of type LoadBalancer."""

from kbootstrap.drills.faults.power import power_off_fault
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import DrillRefused
from kbootstrap.drills.model.losses import power_cut
from kbootstrap.drills.model.measure import outage
from kbootstrap.drills.model.prerequisites import power, several_workers
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import address_pools
from kbootstrap.probes.application import PREFIX, PUBLIC
from kbootstrap.probes.kinds import LOAD_BALANCER
from kbootstrap.waiting import poll

FAILOVER_SECONDS = 15
"""The speakers declare a silent peer dead after about 5 s, and later in larger clusters (memberlist's LAN defaults)."""

STATUS_SECONDS = 10
"""Timeout for the announcing speaker to report itself."""

_STATUSES = f"/apis/metallb.io/v1beta1/servicel2statuses?labelSelector=metallb.io%2Fservice-name%3D{PUBLIC}"


def layer2_pool(cluster: Cluster) -> str:
    """Return the name of an IPv4 pool that is announced by ARP, preferably one that is not reserved; empty if none."""
    pools = sorted(address_pools(cluster.settings.addons).items(), key=lambda entry: not entry[1].auto_assign)
    announced = ((name, pool) for name, pool in pools if pool.protocol == "layer2")
    return next((name for name, pool in announced if any(span.first.version == 4 for span in pool.ranges)), "")


def _needs(cluster: Cluster) -> str | None:
    if not layer2_pool(cluster):
        return "no address pool of the add-on metallb uses layer 2"
    return power(cluster) or several_workers(cluster)


def _power_off_announcer(ctx: DrillContext) -> Fault:
    def announcers() -> list[str]:
        statuses = (item.get("status", {}) for item in ctx.try_list(_STATUSES))
        return [status["node"] for status in statuses if status.get("serviceNamespace", "").startswith(PREFIX)]

    nodes = poll(announcers, STATUS_SECONDS * ctx.scale, 0.5, until=lambda names: len(names) == 1)
    if len(nodes) == 1:
        return power_off_fault(ctx, nodes[0], seconds=FAILOVER_SECONDS + 5)
    raise DrillRefused(
        "MetalLB does not report one node that announces the probe application's address",
        hint="kubectl -n metallb-system get servicel2statuses",
    )


POWER_OFF = Drill(
    name="announcer-power-off",
    title="The node that announces a LoadBalancer address loses power",
    loses=lambda cluster: power_cut(cluster.nodes),
    budget=lambda _cluster: (outage("requests at the address", FAILOVER_SECONDS, LOAD_BALANCER),),
    prepare=_power_off_announcer,
    needs=_needs,
    cuts_power=True,
    address_pool=layer2_pool,
)
