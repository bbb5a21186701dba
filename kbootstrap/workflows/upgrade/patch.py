"""`patch`: install the distribution's updates one host at a time, in the phases and with the guards of `reboot`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint.keepalived import UNIT as KEEPALIVED
from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase
from kbootstrap.events import Sink
from kbootstrap.facts.system.updates import Updates
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.command import Command
from kbootstrap.steps.package import InstallUpdates
from kbootstrap.steps.reboot import RebootIfNeeded
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import PlaybookRequest, converge
from kbootstrap.workflows.converge.dry_run import Preview, preview
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.guards.turns import UNFINISHED, with_unfinished_turns
from kbootstrap.workflows.guards.vips import ACTIVE
from kbootstrap.workflows.upgrade.updates import UpdateFinder

_RESUME_KEEPALIVED = Command(
    f"start {KEEPALIVED}, which an interrupted run stopped",
    f"systemctl start {KEEPALIVED}",
    unless=f"[ ! -e {UNFINISHED} ] || {ACTIVE}",
)
"""Without this, only a reboot would start it, and the updates may not need one."""


@dataclass(frozen=True, slots=True)
class PatchOptions:
    """Which hosts to patch, with which updates, and whether to reboot those that need it."""

    limit: tuple[str, ...] = ()
    security_only: bool = False
    reboot: bool = True
    allowed: AllowedLosses = NO_LOSSES
    """What drains may delete permanently."""

    @property
    def command(self) -> str:
        """The command for the journal, from which `status` says how to resume."""
        return f"patch{' --security-only' if self.security_only else ''}{'' if self.reboot else ' --no-reboot'}"


@dataclass(slots=True)
class Patch:
    """One run of `patch`, or its dry run. `updates` has each host's updates once the run has looked for them."""

    cluster: Cluster
    options: PatchOptions
    updates: dict[str, Updates] = field(default_factory=dict)

    def run(self, emit: Sink, *, dry_run: bool) -> Plan | Preview:
        """Patch the hosts, or return what that would do. Running it again resumes it."""
        options = self.options

        def prepare(cluster: Cluster, hosts: Mapping[str, Connection], _owner: LockOwner) -> Cluster:
            self.updates = UpdateFinder(cluster, emit, options.security_only, dry_run).prepare(hosts)
            return cluster

        reboot = builtin_playbook("reboot")
        phases = tuple(
            phase.model_copy(update={"components": ()}) if phase.rolling else phase for phase in reboot.phases
        )
        playbook = reboot.model_copy(update={"name": "patch", "phases": phases})
        goal = PlaybookRequest(playbook, limit=options.limit, extra_steps=self._steps)
        if dry_run:
            return preview(
                self.cluster,
                goal,
                emit,
                command=options.command,
                before=prepare,
                amend=with_unfinished_turns,
                allowed=options.allowed,
            )
        return converge(self.cluster, goal, emit, command=options.command, before=prepare, allowed=options.allowed)

    def _steps(self, phase: Phase, ctx: HostContext) -> Sequence[Step]:
        if not phase.rolling:
            return [_RESUME_KEEPALIVED] if phase.phase == "returns" and ctx.host in ctx.cluster.vip_hosts else []
        updates = self.updates[ctx.host.name]
        return [InstallUpdates(updates, ctx.distro), *([RebootIfNeeded(updates.is_due)] if self.options.reboot else [])]
