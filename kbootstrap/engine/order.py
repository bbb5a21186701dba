"""Dependencies between tasks."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.engine.plan import Plan
from kbootstrap.engine.strategy import batches


class Job(NamedTuple):
    """A phase on a host."""

    phase: str
    host: str


@dataclass(frozen=True, slots=True)
class Milestone:
    """The completion of several jobs of a phase.

    It keeps the graph small: a thousand hosts depend on one milestone instead of on a thousand other hosts each.
    """

    phase: str
    of: str


Needed = set[Job | Milestone]
Waits = Mapping[Job | Milestone, Needed]


def dependencies(plan: Plan) -> Waits:
    """Return what must finish before each task starts.

    Disruptive tasks run one phase at a time, even if their phases are otherwise independent, so that two phases never
    take different hosts out of service at once.
    """
    graph: dict[Job | Milestone, Needed] = {}
    ended: dict[str, Milestone] = {}
    disruptions: Needed = set()
    for phase in plan.playbook.phases:
        here, everywhere = plan.playbook.waits(phase)
        before: Needed = {ended[name] for name in everywhere if name in ended}
        tasks = plan.tasks_of(phase.phase)
        for number, batch in enumerate(batches(phase, tasks)):
            for task in batch:
                own: Needed = {job for name in here if (job := Job(name, task.host)) in graph}
                graph[Job(phase.phase, task.host)] = before | own | (disruptions if task.disrupts else set())
            # Waiting for a batch implies waiting for the earlier ones.
            ended[phase.phase] = Milestone(phase.phase, f"batch {number}")
            graph[ended[phase.phase]] = {Job(phase.phase, task.host) for task in batch}
            before = {ended[phase.phase]}
        disrupted: Needed = {Job(phase.phase, task.host) for task in tasks if task.disrupts}
        if disrupted:
            restarts = Milestone(phase.phase, "restarts")
            graph[restarts] = disrupted | disruptions
            disruptions = {restarts}
    return graph
