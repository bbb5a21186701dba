"""`up` and `playbook run`: the operation that applies a playbook and the inventory to the hosts."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace

from kbootstrap.engine.plan import Plan
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import apply_late_plan, playbook_stage
from kbootstrap.workflows.converge.converge import PlaybookRequest, check_and_plan
from kbootstrap.workflows.converge.firewall_peers import firewall_peers, warn_of_absent_peers, with_admissions
from kbootstrap.workflows.converge.playbooks import warn_of_unapplied_settings
from kbootstrap.workflows.converge.saved_plan import SavedPlan, require_same_plan
from kbootstrap.workflows.operation.proposal import Proposal
from kbootstrap.workflows.operation.request import Kind, Needs, Request
from kbootstrap.workflows.operation.run import Run
from kbootstrap.workflows.planning.planner import PlanContext

HealthCheck = Callable[[Cluster, Mapping[str, Connection], PlanContext, Sink], AbstractContextManager[None]]
"""A context manager around a plan's execution, which raises if the cluster is not healthy afterward."""


@dataclass(frozen=True, slots=True)
class Converge:
    """Applies a playbook. With `approved`, it applies exactly that plan or refuses."""

    request: Request
    playbook_request: PlaybookRequest
    approved: SavedPlan | None = None
    health: HealthCheck = lambda *_: nullcontext()

    def needs(self, cluster: Cluster) -> Needs:
        request = self.playbook_request
        peers = firewall_peers(cluster, request.playbook, request.limit)
        return Needs(request.limit, including=request.including, peers=peers)

    def propose(self, run: Run) -> Proposal:
        cluster = run.cluster
        warn_of_absent_peers(run, self.playbook_request.playbook)
        warn_of_unapplied_settings(cluster, self.playbook_request.playbook, run.emit)
        plan_ctx = check_and_plan(cluster, run.connections, replace(self.playbook_request, limit=run.limit), run.emit)
        if plan_ctx.skipped and self.request.kind == Kind.UP and (run.dry_run or self.approved):
            raise plan_ctx.skipped  # a plan that is reviewed must cover the whole inventory
        plan_ctx = replace(plan_ctx, plan=with_admissions(cluster, plan_ctx.plan, run.peers))
        if self.approved is not None:
            require_same_plan(self.approved, cluster, plan_ctx.plan)
        stage = playbook_stage(run, cluster, plan_ctx)
        return Proposal([stage], around=lambda: self.health(cluster, run.connections, plan_ctx, run.emit))


def converge_now(run: Run, cluster: Cluster, request: PlaybookRequest) -> Plan:
    """Plan and apply a playbook in the middle of a run, on the connected hosts of `cluster`."""
    connections = {host.name: run.connections[host.name] for host in cluster.hosts if host.name in run.connections}
    return apply_late_plan(run, cluster, check_and_plan(cluster, connections, request, run.emit))
