"""`node resume`: return a drained or fenced host to service.

The inventory is applied to the host first, because other runs have skipped it: its daemons must not start with an
outdated configuration or version.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.selectors import named_host
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import Note
from kbootstrap.guards.balancers import return_to_proxies
from kbootstrap.guards.context import GuardContext
from kbootstrap.guards.drain import uncordon_drained
from kbootstrap.guards.lvs import return_to_lvs
from kbootstrap.hosts.lost import lacks_apiservers
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.nodes.drain import require_node
from kbootstrap.operations.nodes.out_of_service import may_be_fenced, remove_taint
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage, steps_stage
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.admission import way_on
from kbootstrap.records.maintenance import end_maintenance, record_maintenance
from kbootstrap.records.request import Kind, Request

PHASE = "resume"


@dataclass(frozen=True, slots=True)
class Resume:
    """Applies the inventory to the host, waits for its gates, and lets clients and pods return.

    After a failure the host is still in maintenance. On a host that is not, this undoes an interrupted drain.
    """

    name: str

    @property
    def request(self) -> Request:
        return Request(Kind.NODE_RESUME, f"node resume {self.name}", (self.name,))

    def needs(self, cluster: Cluster) -> Needs:
        return Needs((named_host(cluster, self.name).name,), including=(self.name,))

    def propose(self, run: Run) -> Proposal[None]:
        cluster, name, entry = run.cluster, self.name, run.maintenance.get(self.name)
        for operation in run.unfinished:
            if operation.kind in (Kind.NODE_REMOVE, Kind.NODE_REPLACE) and name in operation.hosts:
                message = operation.description
                raise PreflightFailed(message, hint=way_on(run.unfinished), code="operation-unfinished")
        ctx = GuardContext(cluster, cluster.host(name), run.connections, run.owner.run, run.emit)
        title = "remove the out-of-service taint once its former pods are gone"
        untaint = [action("untaint", title, lambda _run: remove_taint(ctx), host=name)] if may_be_fenced(ctx) else []
        if not (entry or untaint):
            run.emit(Note("is not in maintenance, and not fenced", name))
        is_installing = any(operation.kind == Kind.UP for operation in run.unfinished)
        if not entry and (is_installing or lacks_apiservers(cluster, run.connections)):
            require_node(ctx)  # one host cannot finish an installation
        if not layout_of(cluster).supports("up"):
            return Proposal(run, untaint)
        request = PlaybookRequest(resume_playbook(), limit=run.limit, including=(name,) if entry else ())
        catch_up = playbook_stage(run, cluster, check_and_plan(run, request))
        last = steps_stage(PHASE, name, dict(_steps(ctx)))
        if entry is None:
            last = last if run.taken_over else replace(last, plan=replace(last.plan, tasks=()))
            return Proposal(run, [catch_up, *untaint, last])

        def apply(run: Run, plan: Plan) -> None:
            record_maintenance(cluster, run.connections, replace(entry, resuming=True))
            catch_up.apply(run, plan)

        return Proposal(run, [replace(catch_up, apply=apply), *untaint, last])


def resume_playbook() -> Playbook:
    """Return the playbook of `up` without its cluster objects, followed by the gates and the VIPs of resume.yml."""
    up, gates = builtin_playbook("up"), builtin_playbook("resume").phases
    postponed = {name for phase in gates for name in phase.components}

    def before_gates(phase: Phase) -> Phase:
        if phase.hosts == "first-control-plane":  # one of them would uncordon the node
            return phase.model_copy(update={"hosts": (), "components": ()})
        return phase.model_copy(
            update={"components": tuple(component for component in phase.components if component not in postponed)}
        )

    return up.model_copy(update={"phases": (*map(before_gates, up.phases), *gates)})


def _steps(ctx: GuardContext) -> Iterator[tuple[str, Callable[[], None]]]:
    """Yield the title and function of each step that follows the gates."""
    if ctx.host.is_control_plane:
        yield "wait until the proxies use the apiserver", partial(return_to_proxies, ctx)
    if ctx.host.is_control_plane and ctx.cluster.lvs is not None:
        yield "restore its weight in LVS", partial(return_to_lvs, ctx)
    if ctx.host.is_node:
        yield "uncordon the node, unless someone else cordoned it", partial(uncordon_drained, ctx)
    yield "record it as in service", partial(end_maintenance, ctx.cluster, ctx.connections, (ctx.host.name,))
