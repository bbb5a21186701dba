"""`up` and `playbook run`: the operation that applies a playbook and the inventory to the hosts."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.openings import host_openings, manages_firewall
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.inventory_copy import naming_changed_keys
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.planning.planner import PlanContext
from kbootstrap.planning.playbooks import warn_of_unapplied_settings
from kbootstrap.planning.saved_plan import SavedPlan, require_same_plan
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.firewall import FACTS, RECORD, OpenPorts, recorded_openings
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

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

    def propose(self, run: Run) -> Proposal[None]:
        cluster = run.cluster
        warn_of_absent_peers(run, self.playbook_request.playbook)
        warn_of_unapplied_settings(cluster, self.playbook_request.playbook, run.emit)
        plan_ctx = check_and_plan(run, replace(self.playbook_request, limit=run.limit))
        if plan_ctx.skipped and self.request.kind == Kind.UP and (run.dry_run or self.approved):
            raise plan_ctx.skipped  # a plan that is reviewed must cover the whole inventory
        plan_ctx = replace(plan_ctx, plan=with_admissions(cluster, plan_ctx.plan, run.peers))
        stage = playbook_stage(run, cluster, plan_ctx)
        plan_ctx = replace(plan_ctx, plan=stage.plan)
        if self.approved is not None:
            require_same_plan(self.approved, cluster, plan_ctx.plan)

        @contextmanager
        def around(run: Run) -> Iterator[None]:
            with naming_changed_keys(run), self.health(cluster, run.connections, plan_ctx, run.emit):
                yield

        return Proposal(run, [stage], around=around)


def firewall_peers(cluster: Cluster, playbook: Playbook, limit: Sequence[str]) -> list[str]:
    """Return the hosts with a managed firewall that the limit neither selects nor excludes.

    Their firewalls must admit the run's hosts before these can join.
    """
    selected = {host.name for host in apply_limit(cluster, limit)}
    allowed = (
        apply_limit(cluster, [pattern for pattern in limit if pattern.startswith("!")]) if _phase(playbook) else ()
    )
    return [host.name for host in allowed if host.name not in selected and manages_firewall(cluster, host)]


def warn_of_absent_peers(run: Run, playbook: Playbook) -> None:
    """Warn of the firewall peers that the run could not connect."""
    for name in firewall_peers(run.cluster, playbook, run.limit):
        if name not in run.peers:
            run.emit(Note("is unreachable: its firewall admits new hosts only after an `up` on it", name, "warning"))


def with_admissions(cluster: Cluster, plan: Plan, peers: Mapping[str, Connection]) -> Plan:
    """Add the openings for the plan's hosts on those `peers` that have kbootstrap's rules. Nothing is closed there."""
    if not peers or (phase := _phase(plan.playbook)) is None:
        return plan
    hosts = (cluster.host(task.host) for task in plan.tasks_of(phase))
    addresses = [address for host in hosts for address in (host.address, host.address6) if address]

    def admit(name: str, connection: Connection) -> Change | None:
        if not (recorded := recorded_openings(read_facts(connection, (RECORD,)))):
            return None
        missing = host_openings(cluster, cluster.host(name), outside=False) - recorded
        needed = frozenset(opening for opening in missing if any(address in opening.source for address in addresses))
        return OpenPorts(needed).diff(read_facts(connection, FACTS), frozenset()) if needed else None

    added = (Task(phase, name, (change,)) for name, change in on_all(peers, admit).items() if change)
    order = {entry.phase: number for number, entry in enumerate(plan.playbook.phases)}
    return replace(plan, tasks=tuple(sorted((*plan.tasks, *added), key=lambda task: order[task.phase])))


def _phase(playbook: Playbook) -> str | None:
    return next((phase.phase for phase in playbook.phases if "firewall" in phase.components), None)
