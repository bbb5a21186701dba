"""Drills that power off the VIP holder, a worker, or all hosts."""

from kbootstrap.components.failover import UPSTREAM_GRACE_SECONDS, own_grace_seconds
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Fault, Rule
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import power_cut, toleration_seconds
from kbootstrap.drills.model.measure import READS, WRITES, edge_outage, met_within, outage, recovers_within
from kbootstrap.drills.model.prerequisites import holder_to_spare, power, several_workers
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.application import ALL_PODS, Application, is_probe_pod
from kbootstrap.probes.replicas import is_ready
from kbootstrap.shell import sh

SYSRQ = sh(t"""\
if systemd-detect-virt --quiet --container; then
  echo "this host is a container: it would be the machine below that crashes" >&2
  exit 1
fi
echo 1 >/proc/sys/kernel/sysrq
nohup sh -c 'sleep 0.2; echo b >/proc/sysrq-trigger' >/dev/null 2>&1 &""")
"""Script that crashes a host like a power failure. The host reboots on its own."""

RESCHEDULED = "pods rescheduled"
START_SECONDS = 30
"""The time for a pod to be deleted, rescheduled, started and ready on another node."""


def power_off_fault(ctx: DrillContext, *hosts: str, seconds: float) -> Fault:
    """Build the fault that powers hosts off, or crashes them by SysRq if the inventory has no power commands."""
    crash = dict.fromkeys(hosts, SYSRQ) if ctx.power is None else {}
    return Fault(f"power off {', '.join(hosts)}", hosts, inject=crash, seconds=seconds)


def _holder_budget(cluster: Cluster) -> tuple[Rule, ...]:
    """Return the outage limits for losing the VIP holder: higher if it is a control-plane host, which may lead etcd."""
    reads, writes = (2, 2) if cluster.load_balancers else (3, 5)
    return (outage("reads", reads, *READS), outage("writes", writes, *WRITES), *edge_outage(cluster, reads))


VIP_HOLDER = Drill(
    name="vip-holder-power-off",
    title="The VIP holder loses power",
    loses=lambda cluster: power_cut(cluster.vip_hosts),
    budget=_holder_budget,
    prepare=lambda ctx: power_off_fault(ctx, ctx.replaceable_holder().name, seconds=15.0),
    needs=lambda cluster: power(cluster) or holder_to_spare(cluster),
    limits_pods=True,
    cuts_power=True,
)


COLD_RESTART = Drill(
    name="cold-restart",
    title="All hosts lose power and restart",
    loses=lambda cluster: power_cut(cluster.hosts),
    budget=lambda _cluster: (recovers_within("unattended recovery", 120),),
    prepare=lambda ctx: power_off_fault(ctx, *(host.name for host in ctx.cluster.hosts), seconds=3.0),
    needs=power,
    cuts_power=True,
    breaks_quorum=True,
    recovery_timeout=300.0,
)


def reschedule_seconds(cluster: Cluster) -> float:
    """Return the seconds from the loss of a worker until its pods must be ready elsewhere, as configured."""
    tolerated = toleration_seconds(cluster, "unreachable")
    return tolerated + (own_grace_seconds(cluster) or UPSTREAM_GRACE_SECONDS) + START_SECONDS


def _power_off_worker(ctx: DrillContext) -> Fault:
    nodes = [pod["spec"].get("nodeName", "") for pod in ctx.try_list(ALL_PODS) if is_probe_pod(pod)]
    target = next((host.name for host in ctx.cluster.hosts if host.is_worker and host.name in nodes), None)
    if target is None:
        raise NotPossible("no worker to power off: no pod of the probe application runs on a worker")
    return power_off_fault(ctx, target, seconds=10.0)


def _rescheduled(ctx: DrillContext) -> str | None:
    ready = [pod["spec"]["nodeName"] for pod in ctx.try_list(ALL_PODS) if is_probe_pod(pod) and is_ready(pod)]
    alive = [node for node in ready if node not in ctx.powered_off]
    return f"ready on {', '.join(sorted(alive))}" if len(alive) >= Application("").replicas else None


WORKER = Drill(
    name="worker-power-off",
    title="A worker loses power",
    loses=lambda cluster: power_cut(cluster.nodes),
    budget=lambda cluster: (
        met_within(RESCHEDULED, reschedule_seconds(cluster)),
        outage("API requests", 3, *READS, *WRITES),
    ),
    prepare=_power_off_worker,
    conditions=lambda cluster: (Condition(RESCHEDULED, reschedule_seconds(cluster) + START_SECONDS, _rescheduled),),
    needs=lambda cluster: power(cluster) or several_workers(cluster),
    limits_pods=True,
    cuts_power=True,
)
