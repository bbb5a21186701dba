"""Drills that take down a control-plane host other than the VIP holder, with its apiserver and etcd member.

Any leader on that host is lost too. These drills show how proxies, LVS real servers and clients fail over from an
apiserver that suddenly becomes unreachable. `vip-holder-power-off` and `partition` cover the loss of the VIP holder.
"""

from kbootstrap.drills.faults.partition import partition_fault
from kbootstrap.drills.faults.power import power_off_fault
from kbootstrap.drills.faults.real_server import REMOVAL_SECONDS
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Rule
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import node_not_ready, power_cut
from kbootstrap.drills.model.measure import READS, WRITES, edge_outage, longest_wait, outage
from kbootstrap.drills.model.prerequisites import control_plane_to_spare, power
from kbootstrap.model.cluster import Cluster, Host

FAULT_SECONDS = 15.0
IN_FLIGHT = "in-flight reads"
IN_FLIGHT_SECONDS = 4.0
"""A host that accepts no connections is detected within 3.3 s, and its connections are closed (components/endpoint).

There is no such limit for writes: a write in flight to the etcd leader is lost, and its client finds out only when etcd
times out, after 5 s plus two election timeouts (etcd's `ReqTimeout`).
"""


def select_target(ctx: DrillContext) -> Host:
    """Select a control-plane host that the API endpoint does not depend on, preferably the etcd leader."""
    cluster = ctx.cluster
    endpoint = {host.name for host in cluster.hosts if str(host.address) == cluster.endpoint_host}
    needed = ctx.status.endpoint.vip_holders if cluster.vip_hosts else endpoint
    others = [host for host in cluster.control_planes if host.name not in needed]
    if not others:
        raise NotPossible("no host can be taken down: every control-plane host is needed to reach the API")
    return ctx.etcd_leader if ctx.etcd_leader in others else others[0]


def _budget(cluster: Cluster) -> tuple[Rule, ...]:
    """Return the outage limits for losing a control-plane host.

    LVS forwards to a lost host until it is removed from the LVS table; Nginx skips it after a 1 s connect timeout.
    """
    reads, writes = (REMOVAL_SECONDS, REMOVAL_SECONDS) if cluster.lvs is not None else (3.0, 5.0)
    outages = (outage("reads", reads, *READS), outage("writes", writes, *WRITES), *edge_outage(cluster, reads))
    return outages if cluster.lvs is not None else (*outages, longest_wait(IN_FLIGHT, IN_FLIGHT_SECONDS, "api-kept"))


POWER_OFF = Drill(
    name="control-plane-power-off",
    title="A control-plane host without the VIP loses power",
    loses=lambda cluster: power_cut(cluster.control_planes),
    budget=_budget,
    prepare=lambda ctx: power_off_fault(ctx, select_target(ctx).name, seconds=FAULT_SECONDS),
    needs=lambda cluster: power(cluster) or control_plane_to_spare(cluster),
    cuts_power=True,
    limits_pods=True,
)

PARTITION = Drill(
    name="control-plane-partition",
    title="A control-plane host without the VIP is partitioned from the network",
    loses=lambda cluster: node_not_ready(cluster, cluster.control_planes),
    budget=_budget,
    prepare=lambda ctx: partition_fault(ctx, select_target(ctx), "both"),
    needs=control_plane_to_spare,
    limits_pods=True,
)
