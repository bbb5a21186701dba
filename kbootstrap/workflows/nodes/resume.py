"""`node resume`: return a drained host to service.

The inventory is applied to the host first, because other runs have skipped it: its daemons must not start with an
outdated configuration or version.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.events import ChangeMade, Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import Change
from kbootstrap.workflows.converge.apply import execute_plan, journaled_run
from kbootstrap.workflows.converge.away import connect_in_service
from kbootstrap.workflows.converge.converge import PlaybookRequest, check_and_plan
from kbootstrap.workflows.converge.dry_run import Preview, start_run
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.balancers import return_to_proxies
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.guards.drain import uncordon_drained
from kbootstrap.workflows.guards.lvs import return_to_lvs
from kbootstrap.workflows.hosts.maintenance import end_maintenance, record_maintenance
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.nodes.drain import named_host

PHASE = "resume"


def resume(cluster: Cluster, name: str, emit: Sink, *, dry_run: bool) -> Plan | Preview:
    """Apply the inventory to the host, wait for its gates, and let clients and pods return.

    After a failure the host is still in maintenance. On a host that is not, this undoes an interrupted drain.
    """
    host, owner = named_host(cluster, name), new_owner(f"node resume {name}")
    with (
        connect_in_service(cluster, (name,), emit, including=(name,)) as targets,
        start_run(cluster, targets.connections, owner, emit, dry_run=dry_run) as run,
    ):
        cluster, connections, entry = targets.cluster, targets.connections, targets.maintenance.get(name)
        if entry is None:
            run.emit(Note("is not in maintenance", name))
        goal = PlaybookRequest(resume_playbook(), limit=targets.limit, including=(name,) if entry else ())
        plan_ctx = check_and_plan(cluster, connections, goal, run.emit)
        steps = dict(_steps(GuardContext(cluster, host, connections, owner.run, run.emit)))
        task = Task(PHASE, name, tuple(Change(title, "", title) for title in steps if entry))
        plan = replace(plan_ctx.plan, tasks=(*plan_ctx.plan.tasks, task))
        if dry_run:
            return Preview(plan)
        with journaled_run(connections, plan, run):
            if entry is not None:
                record_maintenance(cluster, connections, replace(entry, resuming=True))
            execute_plan(cluster, connections, plan_ctx, run)
            with reported_phase(run.emit, PHASE, name):
                for title, step in steps.items():
                    step()
                    run.emit(ChangeMade(PHASE, name, title))
        return plan


def resume_playbook() -> Playbook:
    """Return the playbook of `up` without its cluster objects, followed by the gates and the VIPs of resume.yml."""
    up, gates = builtin_playbook("up"), builtin_playbook("resume").phases
    postponed = {name for phase in gates for name in phase.components}

    def before_gates(phase: Phase) -> Phase:
        if phase.hosts == "first-control-plane":  # one of them would uncordon the node
            return phase.model_copy(update={"hosts": (), "components": ()})
        return phase.model_copy(update={"components": tuple(one for one in phase.components if one not in postponed)})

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
