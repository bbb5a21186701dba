"""Which tasks each task of a plan waits for, by name."""

from collections.abc import Iterable

from kbootstrap.engine.graph import Milestone, TaskId, task_graph
from kbootstrap.engine.plan import Plan


def waits_of(plan: Plan) -> dict[TaskId, set[TaskId]]:
    """Return each task's dependencies, with milestones expanded to their tasks."""
    found = task_graph(plan)

    def jobs(needed: Iterable[TaskId | Milestone]) -> set[TaskId]:
        return {job for one in needed for job in ([one] if isinstance(one, TaskId) else jobs(found[one]))}

    return {job: jobs(needed) for job, needed in found.items() if isinstance(job, TaskId)}
