"""`reboot`: reboot hosts one at a time, with the same guards as an upgrade.

A marker file, which the reboot removes, tells a resumed run which hosts are left.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.boot import REBOOT_MARKER, RebootDue
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.upgrade.gates import rollout_stage
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.steps.reboot import Reboot
from kbootstrap.steps.step import Step
from kbootstrap.transport.parallel import on_all

_UNMARKED = "unmarked"
"""In the memory of a run that has not marked all its hosts, so that the markers do not say what is left."""


@dataclass(frozen=True, slots=True)
class RollingReboot:
    """Reboots all hosts of `limit`, or only those whose packages require it."""

    limit: tuple[str, ...] = ()
    only_needed: bool = False

    @property
    def request(self) -> Request:
        return Request(Kind.REBOOT)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(self.limit)

    def propose(self, run: Run) -> Proposal[None]:
        is_resuming = not self.only_needed and _resumes(run)
        reboots_all = not (self.only_needed or is_resuming)
        run = run.forgetting([_UNMARKED]) if is_resuming else run.remembering(_UNMARKED, run.owner.run)

        def steps(phase: Phase, _ctx: HostContext) -> Sequence[Step]:
            return [Reboot(requested=reboots_all)] if phase.rolling else []

        request = PlaybookRequest(rolling_playbook("reboot"), limit=run.limit, extra_steps=steps)
        plan_ctx = check_and_plan(run, request)
        run, stage = rollout_stage(run, run.cluster, plan_ctx, run.unfinished)

        def apply(run: Run, plan: Plan) -> None:
            if reboots_all:
                _mark(run)
            stage.apply(run, plan)

        return Proposal(run, [replace(stage, apply=apply)], health=run.cluster)


def rolling_playbook(name: str) -> Playbook:
    """Return the phases, guards and gates of reboot.yml, for a caller that supplies the rolling phases' steps."""
    reboot = builtin_playbook("reboot")
    phases = tuple(phase.model_copy(update={"components": ()}) if phase.rolling else phase for phase in reboot.phases)
    return reboot.model_copy(update={"name": name, "phases": phases})


def _resumes(run: Run) -> bool:
    """Whether the run continues an unfinished reboot that had marked all of this run's hosts."""
    covering = [
        operation
        for operation in run.unfinished
        if operation.kind == Kind.REBOOT and _UNMARKED not in operation.memory
        if operation == run.resumed or not operation.hosts or run.targets.keys() <= {*operation.hosts}
    ]
    if not covering:
        return False
    states = on_all(run.targets, lambda _name, host: read_facts(host, (RebootDue(),))[RebootDue()])
    # After a failure, the user may want to repair a single host with another reboot.
    is_retry = not run.resumed and len(run.request.hosts) == 1 and covering[-1].error
    if marked := [name for name, state in states.items() if state.run]:
        run.emit(Note(f"resuming an interrupted run: only {', '.join(marked)}"))
    elif not is_retry and any(operation in run.taken_over for operation in covering):
        run.emit(Note("resuming an interrupted run, which has rebooted all its hosts"))
    else:
        return False
    return True


def _mark(run: Run) -> None:
    directory = PurePosixPath(REBOOT_MARKER).parent
    line = sh(t"umask 022; mkdir -p {directory}; echo {run.owner.run} >{REBOOT_MARKER}")
    on_all(run.targets, lambda _name, host: host.run(line).require("could not write the reboot marker file"))
    del run.memory[_UNMARKED]
