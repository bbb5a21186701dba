"""Drills that kill the leader of etcd, the controller-manager or the scheduler. The last two are kept stopped."""

from kbootstrap.components.control_plane import etcd, kube_controller_manager, kube_scheduler
from kbootstrap.drills.faults.units import kill_and_stop_fault, kill_fault
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import READS, WRITES, backend_outage, met_within
from kbootstrap.drills.model.prerequisites import quorum_to_spare, several_control_planes
from kbootstrap.drills.results.result import EventKind

ELECTION_SECONDS = 20.0
"""The lease plus one retry, 16.4 s (components/control_plane/controllers.py), with a margin for a busy cluster."""

ELECTION_TIMEOUT = 40.0


def _drill(unit: str, name: str) -> Drill:
    daemon = unit.removesuffix(".service")
    what = f"another {daemon} leads"

    def leads(ctx: DrillContext) -> str | None:
        former = ctx.leader_of(unit).name
        for moment in ctx.timeline.moments():
            if moment.kind is EventKind.LEADER and moment.host != former and moment.text.startswith(f"{daemon} "):
                return f"{daemon} leads on {moment.host}"
        return None

    return Drill(
        name=name,
        title=f"The {daemon} leader is killed",
        loses=nothing,
        budget=lambda _cluster: (met_within(what, ELECTION_SECONDS),),
        prepare=lambda ctx: kill_and_stop_fault(unit, ctx.leader_of(unit), layout=ctx.layout),
        conditions=lambda _cluster: (Condition(what, ELECTION_TIMEOUT, leads),),
        needs=several_control_planes,
    )


CONTROLLER_MANAGER = _drill(kube_controller_manager.UNIT, "controller-manager-kill")
SCHEDULER = _drill(kube_scheduler.UNIT, "scheduler-kill")


ETCD = Drill(
    name="etcd-leader-kill",
    title="The etcd leader is killed",
    loses=nothing,
    budget=lambda _cluster: (backend_outage("writes", 2, *WRITES), backend_outage("reads", 2, *READS)),
    prepare=lambda ctx: kill_fault(etcd.UNIT, ctx.etcd_leader, 10.0, ctx.layout),
    needs=quorum_to_spare,
    limits_pods=True,
)
