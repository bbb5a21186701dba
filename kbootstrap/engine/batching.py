"""Batching: how many hosts of a phase may change at a time."""

import math
from collections.abc import Sequence
from itertools import islice

from kbootstrap.engine.plan import Task
from kbootstrap.engine.playbook import Phase


def split_into_batches(phase: Phase, tasks: Sequence[Task]) -> list[list[Task]]:
    """Split the tasks of a phase into batches that may run concurrently.

    A rolling phase first brings up, at once, all hosts that do not run its service yet. It then checks the serving
    hosts that have no changes. Finally it changes the other serving hosts, one (or `serial`) at a time. A host that an
    earlier run left unhealthy therefore stops the rollout before another is changed. Hosts that are not serving go
    last if the others must learn about them first (`new_hosts: last`).
    """
    if not phase.rolling:
        return _split(phase.serial or ("100%",), tasks, len(tasks))
    idle = [task for task in tasks if not task.serving]
    unchanged = [task for task in tasks if task.serving and not task.changes]
    changing = [task for task in tasks if task.serving and task.changes]
    groups = _split(phase.serial or (1,), changing, len(tasks))
    ordered = (idle, unchanged, *groups) if phase.new_hosts == "first" else (unchanged, *groups, idle)
    return [group for group in ordered if group]


def batch_size(serial: int | str, hosts: int) -> int:
    """Return the batch size, at least 1. `serial` is a count, or a percentage of `hosts` that is rounded down."""
    share = math.floor(hosts * int(serial.rstrip("%")) / 100) if isinstance(serial, str) else serial
    return max(1, share)


def _split(sizes: Sequence[int | str], tasks: Sequence[Task], hosts: int) -> list[list[Task]]:
    """Split tasks into batches of the given sizes, repeating the last size. A batch has only one `Task.group`."""
    batches: list[list[Task]] = []
    for group in dict.fromkeys(task.group for task in tasks):
        left = (task for task in tasks if task.group == group)
        while batch := list(islice(left, batch_size(sizes[min(len(batches), len(sizes) - 1)], hosts))):
            batches.append(batch)
    return batches
