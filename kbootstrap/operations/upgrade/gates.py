"""The stage of `upgrade`, `patch` and `reboot`, for which a gate stays failed until it passes or is abandoned."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from kbootstrap.engine.plan import Plan
from kbootstrap.errors import CheckFailed, PreflightFailed, Problem
from kbootstrap.guards.context import GuardContext
from kbootstrap.guards.drain_checks import plan_batches
from kbootstrap.guards.pods import BASELINE, NO_NEW_FAILURES, ROLLOUT, broken_nodes, open_gates, wait_for_open_gates
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Stage
from kbootstrap.operations.runner.run import Mode, Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Kind


def rollout_stage(
    run: Run, cluster: Cluster, plan_ctx: PlanContext, earlier: Sequence[Unfinished]
) -> tuple[Run, Stage]:
    """Return the stage of a plan that must also pass the gates that the `earlier` operations have not.

    The run that it returns remembers those gates. Raises PreflightFailed if one of them still fails, and the plan does
    not begin with what may repair it.
    """
    rollouts = (operation for operation in earlier if operation.kind in (Kind.UPGRADE, Kind.PATCH, Kind.REBOOT))
    baselines = {
        key: value for rollout in rollouts for key, value in rollout.memory.items() if key.startswith(BASELINE)
    }
    others = {key: value for key, value in run.memory.items() if not key.startswith(BASELINE)}
    run = replace(run, memory={**others, **baselines, ROLLOUT: run.owner.run})

    def context(run: Run) -> GuardContext:
        return GuardContext(
            cluster, cluster.first_control_plane, run.connections, run.owner.run, run.emit, memory=run.memory
        )

    for name, baseline in open_gates(context(run)).items():
        # Evicted pods may fail on another node. Work on only that one is a repair; the earlier record keeps the gate.
        is_kept = not any(BASELINE + name in operation.memory for operation in run.taken_over)
        if is_kept and name not in run.targets and run.targets.keys() <= broken_nodes(context(run), baseline):
            run = run.forgetting([BASELINE + name])
    if baselines and run.mode != Mode.PLAN and not _may_repair(plan_ctx.plan, open_gates(context(run))):
        try:
            wait_for_open_gates(context(run))  # it forgets those that pass
        except CheckFailed as error:
            problems = [*map(Problem, (error.output or "").splitlines())]
            raise PreflightFailed(str(error), problems, hint=error.hint, code=error.code) from error
    stage = playbook_stage(run, cluster, plan_ctx)

    def apply(run: Run, plan: Plan) -> None:
        stage.apply(run, plan)
        wait_for_open_gates(context(run))

    return run, replace(stage, apply=apply)


def _may_repair(plan: Plan, failed: Collection[str]) -> bool:
    """Whether the plan uncordons a node, starts a daemon or works on a failed host, before it drains another one."""
    for task in (task for batch in plan_batches(plan) for task in batch if task.changes):
        phase = plan.phase(task.phase)
        if "cordons" in phase.components or (phase.rolling and not task.serving):
            return True
        if NO_NEW_FAILURES in phase.guards:
            return task.host in failed
    return False
