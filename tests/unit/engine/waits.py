"""Which tasks each task of a plan waits for, by name."""

from collections.abc import Iterable

from kbootstrap.engine.order import Job, Milestone, dependencies
from kbootstrap.engine.plan import Plan


def waits_of(plan: Plan) -> dict[Job, set[Job]]:
    """Return each task's dependencies, with milestones expanded to their tasks."""
    found = dependencies(plan)

    def jobs(needed: Iterable[Job | Milestone]) -> set[Job]:
        return {job for one in needed for job in ([one] if isinstance(one, Job) else jobs(found[one]))}

    return {job: jobs(needed) for job, needed in found.items() if isinstance(job, Job)}
