"""What `restore`, its undo and `recover` share: their hosts, their checks, and the stages that replace etcd's data.

Replaced data always gets a new cluster ID and a higher revision.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase
from kbootstrap.errors import (
    Advice,
    Command,
    KbootstrapError,
    PreflightFailed,
)
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.fact import Facts
from kbootstrap.hosts.connect import require_all
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.decision import Observed
from kbootstrap.operations.restore.earlier import ATTEMPT, Earlier, Progress, read_earlier
from kbootstrap.operations.restore.installation import Installation, installation_of
from kbootstrap.operations.restore.steps import FINISHED, SNAPSHOT, STAGE
from kbootstrap.operations.restore.validation import STATUS
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.admission import RESTORES
from kbootstrap.records.maintenance import end_maintenance
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.shell import sh
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

SEND_SECONDS = 900.0
UNDO = ("restore", "--undo")
_UNFENCE = "unfence"


def any_hosts(cluster: Cluster, without: Collection[str]) -> Needs:
    """Return the needs of a restore. Which hosts it can spare depends on their state, so `propose` decides that."""
    cluster_without(cluster, without)
    names = [host.name for host in cluster.hosts]
    return Needs(optional=names, including=names, if_lost=None)


def command_without(command: Sequence[str], names: Collection[str]) -> Command:
    """Return a command with `--without` for these hosts, and no `--from` that names one of them."""
    words = [*command]
    if "--from" in words and words[(index := words.index("--from")) + 1] in names:
        del words[index : index + 2]
    return (*words, *(word for name in names for word in ("--without", name)))


def abandoning(run: Run, names: Collection[str]) -> Run:
    """Take hosts out of the run's cluster."""
    endpoint = run.cluster.settings.endpoint.address
    for name in (name for name in names if endpoint == str(run.cluster.host(name).address)):
        text = "its address is the API's endpoint: the nodes cannot reach the API until a control-plane host has it"
        run.emit(Note(text, name, "warning"))
    return replace(_ignoring(run, names), cluster=cluster_without(run.cluster, names))


def skipping(run: Run, names: Collection[str]) -> Run:
    """Leave hosts as they are. They stay in the cluster."""
    return replace(_ignoring(run, names), cluster=replace(run.cluster, away=frozenset(names)))


def _ignoring(run: Run, names: Collection[str]) -> Run:
    return replace(
        run.without(names), unreachable={name: error for name, error in run.unreachable.items() if name not in names}
    )


def observe(run: Run, *, has_leader: bool = False) -> Observed:
    """Read what decides the run's action."""
    return Observed(read_earlier(run), any(operation.kind in RESTORES for operation in run.taken_over), has_leader)


def require_reachable(run: Run, command: Sequence[str]) -> None:
    """Raise if a host is unreachable, with the advice to run `command` without it."""
    try:
        require_all(run.unreachable)
    except KbootstrapError as error:
        error.hint = f"{error.hint or 'fix access'}; if lost permanently, " + advice_on_loss(run, command)
        raise


def advice_on_loss(run: Run, command: Sequence[str]) -> Advice:
    """Return the advice to run `command` without the unreachable hosts, if a cluster would be left."""
    roles = (run.cluster.control_planes, run.cluster.etcd_members)
    if all(any(host.name in run.connections for host in hosts) for hosts in roles):
        return Advice("run {}", command_without(command, run.unreachable))
    return Advice("put new machines in the inventory, and run {} with the backups' key", "restore")


def drained_hosts(run: Run) -> list[str]:
    """Return the hosts whose maintenance ends, because the run starts them."""
    return [name for name in run.maintenance if name in run.connections]


class Replacement(NamedTuple):
    """The stages that replace etcd's data, and the run that remembers them as its attempt."""

    run: Run
    stages: list[Stage]
    unfence: Stage
    """Lets the API servers start. What needs the backup precedes it: from here on, a resumed run only starts them."""


def plan_replacement(
    run: Run,
    installation: Installation,
    playbook: str,
    facts: Mapping[str, Facts],
    pki: Pki | None,
    record: RestoreRecord,
) -> Replacement:
    """Plan the playbook `restore` or `restore-undo`."""
    members, phases, drained = member_setups(run.cluster, run.connections), installation.phases, drained_hosts(run)

    def steps(phase: Phase, ctx: HostContext) -> Sequence[Step]:
        return phases[phase.phase](ctx, record, members) if phase.phase in phases else ()

    def part(*, unfences: bool) -> Stage:
        plan = plan_ctx.plan
        own = tuple(phase for phase in plan.playbook.phases if (phase.phase == _UNFENCE) == unfences)
        tasks = tuple(task for task in plan.tasks if (task.phase == _UNFENCE) == unfences)
        return playbook_stage(
            run, run.cluster, replace(plan_ctx, plan=Plan(plan.playbook.model_copy(update={"phases": own}), tasks))
        )

    plan_ctx = installation.plan(run, facts, builtin_playbook(playbook), pki, steps)
    title = f"end the maintenance of {', '.join(drained)}"
    resume = action("maintenance", title, lambda run: end_maintenance(run.cluster, run.connections, drained))
    stages = [part(unfences=False), *([resume] if drained else [])]
    return Replacement(run.remembering(ATTEMPT, record.id), stages, part(unfences=True))


def propose_completion[S](
    run: Run, inventory: Cluster, earlier: Earlier, without: Collection[str], summary: S
) -> Proposal[S]:
    """Propose what is left once etcd has the restored data. It needs no backup, loses nothing, and can spare hosts."""
    if earlier.progress == Progress.FINISHED:
        return Proposal(run, (), summary=summary)
    members = [name for name in without if name in earlier.record.members]  # etcd counts them until they are replaced
    without = [name for name in without if name not in members]
    cluster, lost, installation = (
        cluster_without(inventory, without),
        [*run.unreachable, *members],
        installation_of(inventory),
    )
    run = replace(run, cluster=cluster)
    if all(host.name in lost for host in cluster.control_planes):
        require_reachable(run, run.request.arguments)
    empty = {host.name for host in cluster.etcd_members} - earlier.with_data
    run = skipping(run, {*lost, *empty, *drained_hosts(run)})
    run, facts = installation.gather(
        run, preflight=False, goes_back=ATTEMPT in run.memory, version=earlier.record.kubernetes
    )
    if not any((member := of_host.get(STATUS, None)) and member.leader for of_host in facts.values()):
        recover = command_without(("recover",), [*without, *lost])
        raise PreflightFailed(
            f"etcd has lost its quorum since {earlier.record.arguments} was restored",
            hint=Advice("bring its members back; if they are lost, {} keeps the current data", recover),
            code="restore-no-quorum",
        )
    for name in sorted(run.cluster.away):
        run.emit(Note("is skipped; afterward, `kbootstrap status` shows how to bring it back", name, "warning"))
    pki = installation.current_keys(replace(run, cluster=cluster), facts)
    run, _, unfence = plan_replacement(run, installation, "restore-undo", facts, pki, earlier.record)
    stages = [unfence, *installation.start(run, facts, without, FINISHED)]
    return Proposal(run, stages, Prompt.ON_TERMINAL, summary=summary, health=run.cluster)


def send_stage(run: Run, database: Path) -> Stage:
    """Return the stage that uploads a snapshot to all etcd hosts."""
    members = {host.name: run.connections[host.name] for host in run.cluster.etcd_members}

    def send(run: Run) -> None:
        on_all(members, lambda name, host: _send_snapshot(name, host, database, run.emit))

    return action("send", f"send the snapshot to {', '.join(members)}", send, reported=False)


def _send_snapshot(name: str, connection: Connection, database: Path, emit: Sink) -> None:
    """Upload the snapshot to an etcd host, readable only by root."""
    with reported_phase(emit, "send", name):
        digest = sha256_of(database)
        checksum = sh(t"printf '%s  %s\\n' {digest} {SNAPSHOT} | sha256sum --check --status")
        if connection.run(checksum, timeout=SEND_SECONDS).ok:
            return
        connection.run(sh(t"mkdir -p -m 700 {STAGE} && chmod 700 {STAGE}")).require(
            "cannot create the snapshot directory"
        )
        connection.put_file(str(database), str(SNAPSHOT), mode=0o600)
        connection.run(checksum, timeout=SEND_SECONDS).require(
            "the uploaded snapshot is corrupt: its SHA-256 differs from the original's", hint="run the command again"
        )
