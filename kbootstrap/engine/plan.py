"""Plans: all pending changes, by phase and host. Planning has no side effects."""

import hashlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from operator import attrgetter
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.grouping import grouped
from kbootstrap.steps.effects import Effect, Keeps
from kbootstrap.steps.step import Change, FollowUpStep, ServingStep, Step

HostSteps = Mapping[str, Sequence[Step]]
"""The steps of one host, by phase, in the playbook's order."""


@dataclass(frozen=True, slots=True)
class Task:
    """The changes of one phase on one host, in order."""

    phase: str
    host: str
    changes: tuple[Change, ...]
    serving: bool = False
    """Whether a unit of this phase was running on the host and accepting clients at planning time."""
    group: str = ""
    """Only hosts of the same group change at the same time."""
    on_trial: bool = False
    """Whether it needs its smoke test even if it disrupts no client, as after an earlier run has failed there."""

    @property
    def disrupts(self) -> bool:
        """Whether the task disrupts clients of this host."""
        return self.serving and any(change.disrupts for change in self.changes)

    @property
    def is_guarded(self) -> bool:
        """Whether the task runs inside guards, and never beside such a task of another phase."""
        return self.disrupts or self.on_trial


@dataclass(frozen=True)
class Plan:
    """All changes that a playbook would make now. Every host that a phase selects has a task, possibly empty."""

    playbook: Playbook
    tasks: tuple[Task, ...]
    skipped_losses: tuple[str, ...] = ()
    """The data losses of changes that were removed from the plan because they were not confirmed."""
    undecided: tuple[str, ...] = ()
    """The new defaults that the plan leaves out until the inventory says yes or no, each with the reason."""

    @property
    def changes(self) -> int:
        return sum(len(task.changes) for task in self.tasks)

    @property
    def withheld(self) -> tuple[str, ...]:
        """What the plan leaves out until the user agrees to it."""
        return (*self.skipped_losses, *self.undecided)

    @property
    def losses(self) -> tuple[str, ...]:
        """The irreversible data losses that the changes cause."""
        changes = (change for task in self.tasks for change in task.changes if not change.deletes)
        return (*self.deletions, *dict.fromkeys(loss for change in changes for loss in change.losses))

    @property
    def deletions(self) -> tuple[str, ...]:
        """The losses that are files of hosts, each with its hosts."""
        return self._with_hosts(lambda change: change.losses if change.deletes else ())

    @property
    def kept(self) -> tuple[str, ...]:
        """The data on hosts that the changes move, or leave behind, each with its hosts."""
        return self._with_hosts(lambda change: sorted(str(one) for one in change.effects if isinstance(one, Keeps)))

    def _with_hosts(self, phrases: Callable[[Change], Iterable[str]]) -> tuple[str, ...]:
        hosts: dict[str, dict[str, None]] = {}
        for task in self.tasks:
            for change in task.changes:
                for phrase in phrases(change):
                    hosts.setdefault(phrase, {})[task.host] = None
        return tuple(f"on {', '.join(names)}: {phrase}" for phrase, names in hosts.items())

    @property
    def restarts(self) -> Mapping[str, tuple[str, ...]]:
        """The hosts on which each change, by title, interrupts a running service. No two are interrupted at once."""
        by_title: dict[str, list[str]] = {}
        for task in self.tasks:
            for change in task.changes if task.serving else ():
                if change.disrupts:
                    by_title.setdefault(change.title, []).append(task.host)
        return {title: tuple(hosts) for title, hosts in by_title.items()}

    @property
    def fingerprint(self) -> str:
        """A digest of the changes' effects: the resulting state, disruptions and data losses, but not the titles."""
        digest = hashlib.sha256()
        for task in self.tasks:
            for change in task.changes:
                effects = (change.disrupts, change.reboots, change.losses)
                digest.update(f"{task.phase}\0{task.host}\0{effects!r}\0{change.fingerprint}\n".encode())
        return digest.hexdigest()

    @property
    def artifact_digests(self) -> list[str]:
        """The digests of the artifacts that the hosts will fetch, in order, and once for each host."""
        return [sha256 for task in self.tasks for change in task.changes for sha256 in change.artifact_digests]

    @property
    def effects(self) -> list[Effect]:
        """The effects of all changes, in the order of the changes."""
        return [effect for task in self.tasks for change in task.changes for effect in change.effects]

    def hosts_with(self, effect: Effect) -> list[str]:
        """Return the hosts on which a change has this effect, in order."""
        return [*dict.fromkeys(task.host for task in self.tasks for change in task.changes if effect in change.effects)]

    def phase(self, name: str) -> Phase:
        """Return the playbook's phase with this name. Raises StopIteration."""
        return next(phase for phase in self.playbook.phases if phase.phase == name)

    def hosts(self, phase: Phase) -> tuple[str, ...]:
        """Return the hosts that a phase selects, in order."""
        return tuple(task.host for task in self.tasks_of(phase.phase))

    def tasks_of(self, phase: str) -> Sequence[Task]:
        """Return the tasks of the named phase."""
        return self._by_phase.get(phase, ())

    def tasks_on(self, host: str) -> Sequence[Task]:
        """Return all tasks of a host."""
        return self._by_host.get(host, ())

    @cached_property
    def _by_phase(self) -> Mapping[str, Sequence[Task]]:
        return grouped(self.tasks, attrgetter("phase"))

    @cached_property
    def _by_host(self) -> Mapping[str, Sequence[Task]]:
        return grouped(self.tasks, attrgetter("host"))


def joined(plans: Sequence[Plan]) -> Plan:
    """Return one plan with the tasks of all, to display and inspect."""
    if len(plans) == 1:
        return plans[0]
    phases = {phase.phase: phase for plan in plans for phase in plan.playbook.phases}
    return Plan(
        Playbook.model_construct(name="joined", phases=tuple(phases.values())),
        tuple(task for plan in plans for task in plan.tasks),
        tuple(dict.fromkeys(loss for plan in plans for loss in plan.skipped_losses)),
        tuple(dict.fromkeys(default for plan in plans for default in plan.undecided)),
    )


def host_steps(playbook: Playbook, steps: Callable[[Phase], Sequence[Step] | None]) -> HostSteps:
    """Collect a host's steps by phase. `steps` returns None for a phase that does not select the host."""
    phases = ((phase.phase, steps(phase)) for phase in playbook.phases)
    return {name: wanted for name, wanted in phases if wanted is not None}


def needed_facts(steps: HostSteps) -> list[Fact[Any]]:
    """Return the facts that must be read from a host to compute its changes."""
    return [fact for phase in steps.values() for step in phase for fact in step.needs()]


def follow_up_facts(steps: HostSteps, facts: Facts) -> list[Fact[Any]]:
    """Return the facts that the steps still need, given those already read."""
    inquiring = (step for phase in steps.values() for step in phase if isinstance(step, FollowUpStep))
    return [fact for step in inquiring for fact in step.follow_up(facts)]


def make_plan(
    playbook: Playbook,
    steps: Mapping[str, HostSteps],
    facts: Mapping[str, Facts],
    groups: Mapping[str, str] = frozendict(),
) -> Plan:
    """Compute the pending changes on every host from its facts.

    `groups` maps hosts to groups. In batched phases, a batch contains hosts of only one group.
    """
    by_host = {host: _diff_host(wanted, facts[host]) for host, wanted in steps.items()}
    tasks = []
    for phase in playbook.phases:
        for host, phases in by_host.items():
            if (changes := phases.get(phase.phase)) is None:
                continue
            running = any(
                step.serves(facts[host]) for step in steps[host][phase.phase] if isinstance(step, ServingStep)
            )
            serving = running and not any(change.ends_outage for change in changes)
            tasks.append(Task(phase.phase, host, changes, serving, groups.get(host, "") if phase.batched else ""))
    return Plan(playbook, _skip_unneeded_phases(playbook, tuple(tasks)))


def _skip_unneeded_phases(playbook: Playbook, tasks: tuple[Task, ...]) -> tuple[Task, ...]:
    """Drop the changes of `only_with_changes` phases if no other phase has changes."""
    optional = {phase.phase for phase in playbook.phases if phase.only_with_changes}
    if any(task.changes for task in tasks if task.phase not in optional):
        return tasks
    return tuple(replace(task, changes=()) for task in tasks)


def without_losses(plan: Plan) -> Plan:
    """Return the plan with each change that loses data replaced by its lossless `fallback`, or dropped without one."""
    tasks = []
    for task in plan.tasks:
        changes = (change.fallback if change.losses else change for change in task.changes)
        tasks.append(replace(task, changes=tuple(filter(None, changes))))
    return replace(plan, tasks=_skip_unneeded_phases(plan.playbook, tuple(tasks)), skipped_losses=plan.losses)


def move_hosts_last(plan: Plan, last: Mapping[str, Collection[str]]) -> Plan:
    """Return the plan with the hosts in `last` (by phase) moved to the end of their phase."""
    order = [phase.phase for phase in plan.playbook.phases]
    tasks = sorted(plan.tasks, key=lambda task: (order.index(task.phase), task.host in last.get(task.phase, ())))
    return replace(plan, tasks=tuple(tasks))


def _diff_host(steps: HostSteps, facts: Facts) -> dict[str, tuple[Change, ...]]:
    touched: set[PurePosixPath] = set()
    by_phase: dict[str, tuple[Change, ...]] = {}
    for phase, wanted in steps.items():
        changes = []
        for step in wanted:
            if (change := step.diff(facts, touched)) is not None:
                touched |= change.paths
                changes.append(change)
        by_phase[phase] = tuple(changes)
    return by_phase
