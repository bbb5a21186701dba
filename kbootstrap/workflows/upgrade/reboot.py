"""`reboot`: reboot hosts one at a time, with the same guards as an upgrade."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.boot import REBOOT_MARKER, BootState, RebootDue
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.reboot import Reboot
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import PlaybookRequest, converge
from kbootstrap.workflows.converge.dry_run import Preview, preview
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.hosts.leaders import leaders_last
from kbootstrap.workflows.hosts.parallel import on_all


@dataclass(frozen=True, slots=True)
class RebootOptions:
    """Which hosts to reboot: all of `limit`, or only those whose packages require a reboot."""

    limit: tuple[str, ...] = ()
    only_needed: bool = False
    allowed: AllowedLosses = NO_LOSSES
    """What drains may delete permanently."""


def reboot(cluster: Cluster, options: RebootOptions, emit: Sink) -> Plan:
    """Reboot the hosts. After an interrupted run, reboot only the hosts that it had not rebooted yet."""

    def mark(cluster: Cluster, connections: Mapping[str, Connection], owner: LockOwner) -> Cluster:
        if _reboots_all(options, connections, emit):
            directory = PurePosixPath(REBOOT_MARKER).parent
            line = f"umask 022; mkdir -p {directory}; echo {shlex.quote(owner.run)} >{REBOOT_MARKER}"
            on_all(connections, lambda _name, host: host.run(line).require("could not write the reboot marker file"))
        return cluster

    def unmark(connections: Mapping[str, Connection], owner: LockOwner) -> None:
        """Remove this run's reboot markers, so that a refused run is not resumed. Keep those of an earlier run."""
        on_all(
            connections,
            lambda _name, host: host.run(
                f"! grep -qsxF {shlex.quote(owner.run)} {REBOOT_MARKER} || rm {REBOOT_MARKER}"
            ),
        )

    goal = PlaybookRequest(builtin_playbook("reboot"), limit=options.limit)
    return converge(cluster, goal, emit, command="reboot", before=mark, refused=unmark, allowed=options.allowed)


def preview_reboot(cluster: Cluster, options: RebootOptions, emit: Sink) -> Preview:
    """Return what `reboot` would do, without writing the marker files that request the reboots."""

    def add_reboots(plan: Plan, connections: Mapping[str, Connection]) -> Plan:
        change = Reboot().diff(Facts({RebootDue(): BootState("(dry run)")}), set())
        if change is None or not _reboots_all(options, connections, emit):
            return plan
        phases = {phase.phase for phase in plan.playbook.phases if "reboot" in phase.components}
        tasks = (replace(task, changes=(change,)) if task.phase in phases else task for task in plan.tasks)
        return leaders_last(replace(plan, tasks=tuple(tasks)), connections)

    goal = PlaybookRequest(builtin_playbook("reboot"), limit=options.limit)
    return preview(cluster, goal, emit, command="reboot", amend=add_reboots, allowed=options.allowed)


def _reboots_all(options: RebootOptions, connections: Mapping[str, Connection], emit: Sink) -> bool:
    """Whether to reboot every host, rather than those that need it or that an interrupted run left marked."""
    due = RebootDue()
    seen = on_all(connections, lambda _name, host: read_facts(host, (due,))[due])
    if marked := [name for name, state in seen.items() if state.run]:
        emit(Note(f"resuming an interrupted run: only {', '.join(marked)}"))
    return not (marked or options.only_needed)
