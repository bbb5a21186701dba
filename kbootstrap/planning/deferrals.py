"""Move changes from a phase that runs on all hosts at once into the rolling phase that can test and undo them."""

from collections.abc import Callable, Collection
from dataclasses import replace

from kbootstrap.components.node.drop_ins import PATTERN
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.steps.effects import SetsSysctls
from kbootstrap.steps.step import Change


def with_deferrals(plan: Plan) -> Plan:
    """Defer the inventory's new sysctl values on serving hosts, and containerd's drop-ins until it restarts."""
    serving = {task.host for task in plan.tasks if task.serving}
    plan = _defer(plan, "sysctls", serving, lambda change: any(isinstance(one, SetsSysctls) for one in change.effects))
    restarting = {task.host for task in _tasks_of(plan, "containerd") if task.disrupts}
    return _defer(plan, "containerd", restarting, _writes_drop_in)


def _writes_drop_in(change: Change) -> bool:
    return bool(change.undo and change.paths) and all(path.match(PATTERN) for path in change.paths)


def _tasks_of(plan: Plan, component: str) -> list[Task]:
    phases = (phase for phase in plan.playbook.phases if phase.rolling and component in phase.components)
    return [task for phase in phases for task in plan.tasks_of(phase.phase)]


def _defer(plan: Plan, component: str, hosts: Collection[str], is_deferred: Callable[[Change], bool]) -> Plan:
    """Move the changes of the component `host` that `is_deferred` selects to the start of another component's task."""
    sources = {phase.phase for phase in plan.playbook.phases if "host" in phase.components and not phase.rolling}
    targets = {task.host: task.phase for task in _tasks_of(plan, component) if task.host in hosts}
    moved: dict[str, list[Change]] = {}
    tasks = []
    for task in plan.tasks:  # in the order of the phases
        changes = task.changes
        if task.phase in sources and task.host in targets:
            moved[task.host] = [replace(change, disrupts=True) for change in changes if is_deferred(change)]
            tasks.append(replace(task, changes=tuple(change for change in changes if not is_deferred(change))))
        elif targets.get(task.host) == task.phase and (deferred := moved.pop(task.host, None)):
            tasks.append(replace(task, changes=(*deferred, *changes), serving=True))
        else:
            tasks.append(task)
    return plan if any(moved.values()) else replace(plan, tasks=tuple(tasks))  # the other phase came first
