"""`patch`: install the distribution's updates one host at a time, in the phases and with the guards of `reboot`."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint.keepalived import UNIT as KEEPALIVED
from kbootstrap.components.etcd.backup import RECORDER
from kbootstrap.components.monitoring.watchdog import AGENT_UNITS
from kbootstrap.engine.playbook import Phase
from kbootstrap.facts.system.boot import runs_replaced_code
from kbootstrap.facts.system.updates import Updates
from kbootstrap.guards.turns import UNFINISHED
from kbootstrap.guards.vips import ACTIVE
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.upgrade.gates import rollout_stage
from kbootstrap.operations.upgrade.reboot import rolling_playbook
from kbootstrap.operations.upgrade.updates import UpdateFinder
from kbootstrap.probes.cluster.reboots import probe_across_reboots
from kbootstrap.probes.recording import Recording
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.package import InstallUpdates
from kbootstrap.steps.reboot import RebootIfNeeded
from kbootstrap.steps.step import Step

_RESUME_KEEPALIVED = Command(
    f"start {KEEPALIVED}, which an interrupted run stopped",
    sh(t"systemctl start {KEEPALIVED}"),
    unless=sh(t"[ ! -e {UNFINISHED} ] || {ACTIVE}"),
)
"""Without this, only a reboot would start it, and the updates may not need one."""
_RESTART_AGENT = Command(
    "restart the agent",
    joined(sh(t"! {runs_replaced_code([unit])} || systemctl restart {unit}") for unit in (*AGENT_UNITS, RECORDER)),
    unless=sh(t"! {runs_replaced_code((*AGENT_UNITS, RECORDER))}"),
    shown=False,
)
_RESTART_AGENT_IF_NEEDED = replace(
    _RESTART_AGENT, title="restart the agent if the updates require it", unless=sh(t"false")
)


@dataclass(slots=True)
class PatchSummary:
    """Each host's updates, and what the probes have observed if they ran."""

    updates: dict[str, Updates]
    recording: Recording | None = None


@dataclass(frozen=True, slots=True)
class Patch:
    """Installs updates on the hosts of `limit`."""

    limit: tuple[str, ...] = ()
    security_only: bool = False
    reboot: bool = True
    """Whether to reboot the hosts that need it."""
    probes: bool = True
    """Whether to measure the impact on pods."""

    @property
    def request(self) -> Request:
        options = f"{' --security-only' if self.security_only else ''}{'' if self.reboot else ' --no-reboot'}"
        return Request(Kind.PATCH, f"patch{options}")

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(self.limit)

    def propose(self, run: Run) -> Proposal[PatchSummary]:
        finder = UpdateFinder(run.cluster, run.emit, self.security_only, run.dry_run)
        summary = PatchSummary(finder.find(run.targets))
        steps = partial(self._steps, summary.updates)
        plan_ctx = check_and_plan(run, PlaybookRequest(rolling_playbook("patch"), limit=run.limit, extra_steps=steps))
        run, stage = rollout_stage(run, run.cluster, plan_ctx, run.unfinished)

        @contextmanager
        def downloaded(run: Run) -> Iterator[Run]:  # not a stage: a failed download leaves nothing to resume
            finder.download(run.targets, summary.updates)
            if not (self.probes and stage.plan.changes):
                yield run
                return
            summary.recording = Recording(())
            with probe_across_reboots(run.cluster, run.connections, stage.plan, summary.recording, run.emit) as emit:
                yield replace(run, emit=emit)

        return Proposal(run, [stage], summary=summary, around=downloaded, health=run.cluster)

    def _steps(self, by_host: Mapping[str, Updates], phase: Phase, ctx: HostContext) -> Sequence[Step]:
        if phase.phase == "returns":
            return [_RESTART_AGENT, *([_RESUME_KEEPALIVED] if ctx.host in ctx.cluster.vip_hosts else [])]
        if not phase.rolling:
            return []
        updates = by_host[ctx.host.name]
        return [
            InstallUpdates(updates, ctx.distro),
            *([_RESTART_AGENT_IF_NEEDED] if updates.is_due else []),
            *([RebootIfNeeded(updates.is_due)] if self.reboot else []),
        ]
