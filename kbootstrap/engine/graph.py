"""Dependencies between tasks.

A phase starts on a host when that host has finished the phases in `after`, and every host those in `after_all`. Serving
units are never disrupted on two hosts at once, unless `serial` allows it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.engine.batching import split_into_batches
from kbootstrap.engine.plan import Plan


class TaskId(NamedTuple):
    """The phase and host that identify a task."""

    phase: str
    host: str


@dataclass(frozen=True, slots=True)
class Milestone:
    """A node of the task graph that stands for the completion of several tasks of a phase.

    It keeps the graph small: a thousand hosts depend on one milestone instead of on a thousand other hosts each.
    """

    phase: str
    name: str


Node = TaskId | Milestone
TaskGraph = Mapping[Node, set[Node]]


def task_graph(plan: Plan) -> TaskGraph:
    """Return what must finish before each task starts.

    Disruptive tasks run one phase at a time, even if their phases are otherwise independent, so that two phases never
    take different hosts out of service at once.
    """
    graph: dict[Node, set[Node]] = {}
    ended: dict[str, Milestone] = {}
    disruptions: set[Node] = set()
    for phase in plan.playbook.phases:
        on_same_host, on_all_hosts = plan.playbook.prerequisites(phase)
        before: set[Node] = {ended[name] for name in on_all_hosts if name in ended}
        tasks = plan.tasks_of(phase.phase)
        for number, batch in enumerate(split_into_batches(phase, tasks)):
            for task in batch:
                own: set[Node] = {key for name in on_same_host if (key := TaskId(name, task.host)) in graph}
                graph[TaskId(phase.phase, task.host)] = before | own | (disruptions if task.is_guarded else set())
            # Waiting for a batch implies waiting for the earlier ones.
            ended[phase.phase] = Milestone(phase.phase, f"batch {number}")
            graph[ended[phase.phase]] = {TaskId(phase.phase, task.host) for task in batch}
            before = {ended[phase.phase]}
        disrupted: set[Node] = {TaskId(phase.phase, task.host) for task in tasks if task.is_guarded}
        if disrupted:
            restarts = Milestone(phase.phase, "restarts")
            graph[restarts] = disrupted | disruptions
            disruptions = {restarts}
    return graph
