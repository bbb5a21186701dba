"""Carries out a plan: tasks run as soon as what they wait for is done, hosts side by side."""

import secrets
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from graphlib import TopologicalSorter
from queue import SimpleQueue

from kbootstrap.checks.check import Check
from kbootstrap.engine.boot import boot_id, booted
from kbootstrap.engine.conditions import wait_for
from kbootstrap.engine.order import Job, Milestone, dependencies
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.script import finished, task_script, told
from kbootstrap.errors import CheckFailed, CommandFailed, HostsFailed, KbootstrapError
from kbootstrap.events import ChangeMade, Note, PhaseFinished, PhaseStarted, Sink
from kbootstrap.transport.connection import Connection

TASK_TIMEOUT = 900.0
"""Seconds that all changes of one phase on one host may take, before the timeouts' scale."""

BOOT_TIMEOUT = 600.0
"""Seconds from asking for a boot until the host answers again: servers test their memory for minutes."""

ANSWER_SECONDS = 60.0
"""Beyond its deadline, for a check's last try and its answer."""

MAX_PARALLEL = 64

Deliver = Callable[[Connection, Sequence[str]], str]
"""Makes artifacts (by digest) available to a host and returns the shell function `fetch` that gets them."""

Checks = Callable[[Task], Sequence[Check]]
"""What has to be true of a phase on a host before anything that waits for it begins."""

Guards = Callable[[Task], Sequence[AbstractContextManager[None]]]
"""What is held while clients of a host would feel its changes: entered before them, left after the checks.

A guard sees the failure of what it surrounds and decides what then becomes of the host.
"""


def unguarded(_task: Task) -> Sequence[AbstractContextManager[None]]:
    """No guards."""
    return ()


@dataclass(slots=True)
class Runner:
    """Executes one plan. `stop` may be set from outside: running tasks end, no further ones begin."""

    plan: Plan
    connections: Mapping[str, Connection]
    deliver: Deliver
    checks: Checks
    emit: Sink
    guards: Guards = unguarded
    scale: float = 1.0
    stop: threading.Event = field(default_factory=threading.Event)
    _failures: dict[Job, KbootstrapError] = field(default_factory=dict)
    _changing: frozenset[str] = field(init=False)
    """The phases that change any host."""

    def __post_init__(self) -> None:
        self._changing = frozenset(task.phase for task in self.plan.tasks if task.changes)

    def run(self) -> None:
        """Runs everything. Raises HostsFailed (or the only failure) after what was under way has ended."""
        tasks = {Job(task.phase, task.host): task for task in self.plan.tasks}
        order = TopologicalSorter(dependencies(self.plan))
        order.prepare()
        running: dict[Future[None], Job] = {}
        ended: SimpleQueue[Future[None]] = SimpleQueue()
        with ThreadPoolExecutor(max_workers=min(MAX_PARALLEL, len(tasks) or 1)) as pool:
            while order.is_active():
                while ready := order.get_ready():
                    for job in ready:
                        if isinstance(job, Milestone) or self._stopped or self._is_out(job):
                            order.done(job)
                            continue
                        future = pool.submit(self._run_task, tasks[job])
                        running[future] = job
                        future.add_done_callback(ended.put)
                if running and (last := self._next(ended)):
                    order.done(self._settle(running.pop(last), last))
        self._raise()

    def _next(self, ended: "SimpleQueue[Future[None]]") -> Future[None] | None:
        """The next task that ends; None when somebody interrupts."""
        try:
            return ended.get()
        except KeyboardInterrupt:
            self._interrupt()
            return None

    def _interrupt(self) -> None:
        """The first time lets what is under way end; the second time cuts it short, which ends it on the hosts too."""
        if self.stop.is_set():
            for connection in self.connections.values():
                connection.close()
        else:
            self.emit(Note("stopping when what is under way has ended; interrupt again to cut it short"))
        self.stop.set()

    def _settle(self, job: Job, future: Future[None]) -> Job:
        error = future.exception()
        if isinstance(error, KbootstrapError):
            self._failures[job] = error
        elif error is not None:
            raise error
        return job

    def _is_out(self, job: Job) -> bool:
        """Whether an earlier phase has failed on this host."""
        return any(failed.host == job.host for failed in self._failures)

    @property
    def _stopped(self) -> bool:
        allowed = {phase.phase: phase.max_failures for phase in self.plan.playbook.phases}
        failed = [job.phase for job in self._failures]
        return self.stop.is_set() or any(failed.count(phase) > allowed[phase] for phase in failed)

    def _raise(self) -> None:
        failures = list(self._failures.values())
        if self.stop.is_set() and not failures:
            raise KeyboardInterrupt
        if len(failures) == 1:
            raise failures[0]
        if failures:
            raise HostsFailed(f"{len(failures)} hosts failed", failures)

    def _run_task(self, task: Task) -> None:
        if not task.changes and not self._is_looked_at(task):
            return
        started = time.monotonic()
        self.emit(PhaseStarted(task.phase, task.host))
        error: str | None = None
        try:
            with ExitStack() as held:
                for guard in self.guards(task) if task.disrupts else ():
                    held.enter_context(guard)
                if any(change.reboots for change in task.changes):
                    self._make_changes_and_boot(task)
                elif task.changes:
                    self._make_changes(task)
                self._reach_checks(task)
                if task.disrupts and (pause := self.plan.phase(task.phase).pause_seconds):
                    self.stop.wait(pause)
                    self._reach_checks(task)
        except KbootstrapError as failure:
            error = str(failure)
            raise
        finally:
            self.emit(PhaseFinished(task.phase, task.host, time.monotonic() - started, len(task.changes), error))

    def _reach_checks(self, task: Task) -> None:
        for check in self.checks(task):
            reach(check, task.host, self.connections, self.scale)

    def _is_looked_at(self, task: Task) -> bool:
        """Whether the checks matter although nothing changes here: before others of a rolling phase change."""
        phase = self.plan.phase(task.phase)
        is_due = phase.always or not self._changing.isdisjoint(phase.when_changed)
        return (is_due and bool(self.checks(task))) or (phase.rolling and task.serving and task.phase in self._changing)

    def _make_changes(self, task: Task) -> None:
        connection = self.connections[task.host]
        digests = [sha256 for change in task.changes for sha256 in change.deliveries]
        fetch = self.deliver(connection, digests) if digests else ""
        gentle = self.plan.phase(task.phase).gentle
        script = task_script(task.changes, fetch, secrets.token_hex(8), gentle=gentle, scale=self.scale)
        made: list[int] = []

        def on_line(line: str) -> None:
            number = finished(line, script.marker)
            if number is not None:
                made.append(number)
                self.emit(ChangeMade(task.phase, task.host, task.changes[number].title))
                for loss in task.changes[number].losses:
                    self.emit(Note(f"done, as confirmed: {loss}", task.host, "warning"))
            elif note := told(line, script.marker):
                self.emit(Note(note, task.host))

        try:
            patience = TASK_TIMEOUT + sum(change.seconds for change in task.changes)
            result = connection.run_script(script.text, timeout=patience * self.scale, on_line=on_line)
        except KbootstrapError as error:  # the host is gone, or took too long
            error.output = _without_markers(error.output or "", script.marker) or None
            raise
        if not result.ok:
            change = task.changes[min(len(made), len(task.changes) - 1)]
            raise CommandFailed(
                f"could not {change.title}",
                host=task.host,
                output=_without_markers(result.text, script.marker) + "\n" + result.errors,
                hint="run the same command again once the cause is gone: it continues from here",
            )

    def _make_changes_and_boot(self, task: Task) -> None:
        connection = self.connections[task.host]
        before = boot_id(connection)
        self._make_changes(task)
        booted(connection, before, BOOT_TIMEOUT * self.scale)


def reach(check: Check, host: str, connections: Mapping[str, Connection], scale: float) -> None:
    """Waits for a check of a host, there or at who can answer for it. Raises CheckFailed."""
    asked = next((name for name in check.asked if name in connections), host)
    deadline = check.deadline * scale
    missed = f"{check.name} was not reached within {deadline:.0f} s"
    if check.condition is not None:
        if failure := wait_for(check.condition, connections, deadline):
            raise CheckFailed(f"{missed}: {failure.message}", hint=failure.hint)
        return
    result = connections[asked].run_script(check.script(scale), timeout=deadline + ANSWER_SECONDS)
    if not result.ok:
        raise CheckFailed(
            missed,
            host=host,
            output=result.text or result.errors,
            hint=check.hint or None,
        )


def _without_markers(text: str, marker: str) -> str:
    return "\n".join(line for line in text.splitlines() if not line.startswith(marker)).strip()
