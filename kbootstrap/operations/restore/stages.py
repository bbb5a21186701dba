"""What `restore`, its undo and `recover` share: their hosts, their checks, and the stages that replace etcd's data."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd.etcd_tools import FALLBACK, etcd_tools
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
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.hosts.connect import require_all
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.backup.install import fetch_tools, plan_foreign
from kbootstrap.operations.restore.earlier import ATTEMPT, Earlier, Progress
from kbootstrap.operations.restore.foreign_hosts import gather_foreign
from kbootstrap.operations.restore.start import HAS_APISERVER, start_stages
from kbootstrap.operations.restore.steps import PHASES, SNAPSHOT, STAGE
from kbootstrap.operations.restore.validation import ETCD_FACTS, STATUS
from kbootstrap.operations.restore.versions import switch_version
from kbootstrap.operations.runner.converge import gather_and_preflight
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.initial_facts import InitialFacts
from kbootstrap.planning.local_files import require_daemon_files
from kbootstrap.planning.mixed_versions import keep_versions
from kbootstrap.planning.planner import build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.transitions.immutable import require_immutable_unchanged
from kbootstrap.records.maintenance import end_maintenance
from kbootstrap.records.restore_record import RestoreRecord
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


def abandon_hosts(run: Run, names: Collection[str]) -> None:
    """Take hosts out of the run's cluster."""
    endpoint = run.cluster.settings.endpoint.address
    for name in (name for name in names if endpoint == str(run.cluster.host(name).address)):
        text = "its address is the API's endpoint: the nodes cannot reach the API until a control-plane host has it"
        run.emit(Note(text, name, "warning"))
    run.cluster = cluster_without(run.cluster, names)
    run.connections = {name: host for name, host in run.connections.items() if name not in names}
    run.unreachable = {name: error for name, error in run.unreachable.items() if name not in names}


def skip_hosts(run: Run, names: Collection[str]) -> None:
    """Leave hosts as they are. They stay in the cluster."""
    run.cluster = replace(run.cluster, away=frozenset(names))
    run.connections = {name: host for name, host in run.connections.items() if name not in names}
    run.unreachable = {name: error for name, error in run.unreachable.items() if name not in names}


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


def gather(run: Run, *, preflight: bool = True, goes_back: bool = False, version: str = "") -> dict[str, InitialFacts]:
    """Read the hosts' facts and let the run keep their versions, or switch to `version`. Raises PreflightFailed.

    A run that `goes_back` to older data may bring the network settings of that time, so they only cause a warning.
    """
    if not layout_of(run.cluster).converges:
        return gather_foreign(run)
    if version:
        switch_version(run, version)
    gathered = gather_and_preflight(
        run.cluster,
        run.connections,
        run.connections if preflight else (),
        run.emit,
        lambda host: (*(ETCD_FACTS if host.is_etcd else ()), HAS_APISERVER),
    )
    require_daemon_files(run.cluster, run.connections)
    if not version:
        run.cluster = keep_versions(run.cluster, run.connections, facts_of(gathered), run.emit, repairs=True)
    try:
        require_immutable_unchanged(run.cluster, facts_of(gathered))
    except PreflightFailed as error:
        if not goes_back:
            raise
        for problem in error.problems:
            run.emit(Note(f"{problem.message}; the inventory must match the restored data", level="warning"))
    return gathered


def facts_of(gathered: Mapping[str, InitialFacts]) -> dict[str, Facts]:
    """Return the facts by host."""
    return {name: initial.facts for name, initial in gathered.items()}


def hosts_keys(cluster: Cluster, gathered: Mapping[str, InitialFacts]) -> Pki | None:
    """Return the cluster's keys; None if another tool has them. Raises PreflightFailed if the hosts have none."""
    if not layout_of(cluster).converges:
        return None
    pki = gather_pki(cluster, facts_of(gathered), datetime.now(UTC))
    if pki is None:
        raise PreflightFailed(
            "these hosts have never been part of a cluster; nothing was changed",
            hint=Advice("{} installs them from a backup", "restore"),
        )
    return replace(pki, loaded_encryption={})  # all apiservers stop before any starts again


def drained_hosts(run: Run) -> list[str]:
    """Return the hosts whose maintenance ends, because the run starts them."""
    return [name for name in run.maintenance if name in run.connections]


def data_stages(
    run: Run, name: str, gathered: Mapping[str, InitialFacts], pki: Pki | None, record: RestoreRecord
) -> list[Stage]:
    """Plan the playbook `restore` or `restore-undo`. The last stage lets the API servers start.

    Whatever needs the backup must precede that stage: from then on, a resumed run only starts the cluster.
    """

    def steps(phase: Phase, ctx: HostContext) -> Sequence[Step]:
        if phase.phase == "prepare" and ctx.host.is_etcd and not converges:
            return etcd_tools(ctx)
        return PHASES[phase.phase](ctx, record, members) if phase.phase in PHASES else ()

    def part(*, unfences: bool) -> Stage:
        plan = plan_ctx.plan
        phases = tuple(phase for phase in plan.playbook.phases if (phase.phase == _UNFENCE) == unfences)
        tasks = tuple(task for task in plan.tasks if (task.phase == _UNFENCE) == unfences)
        plan = Plan(plan.playbook.model_copy(update={"phases": phases}), tasks)
        return playbook_stage(run, cluster, replace(plan_ctx, plan=plan))

    cluster, hosts, drained = run.cluster, run.connections, drained_hosts(run)
    run.memory[ATTEMPT] = record.id
    playbook, members, converges = builtin_playbook(name), member_setups(cluster, hosts), layout_of(cluster).converges
    if converges:
        plan_ctx = build_plan(cluster, hosts, gathered, playbook, Path(), run.emit, pki=pki, extra_steps=steps)
    else:
        seen = facts_of(gathered)
        tools = fetch_tools(cluster, hosts, seen, FALLBACK.files(release_of(cluster).etcd), run.emit)
        plan_ctx = plan_foreign(cluster, hosts, seen, tools, playbook, steps)
    title = f"end the maintenance of {', '.join(drained)}"
    resume = action(run, "maintenance", title, lambda: end_maintenance(cluster, hosts, drained))
    return [part(unfences=False), *([resume] if drained else []), part(unfences=True)]


def propose_completion(run: Run, inventory: Cluster, earlier: Earlier, without: Collection[str]) -> Proposal:
    """Propose what is left once etcd has the restored data. It needs no backup, loses nothing, and can spare hosts."""
    if earlier.progress == Progress.FINISHED:
        return Proposal(())
    members = [name for name in without if name in earlier.record.members]  # etcd counts them until they are replaced
    without = [name for name in without if name not in members]
    run.cluster = cluster_without(inventory, without)
    cluster, lost = run.cluster, [*run.unreachable, *members]
    if all(host.name in lost for host in cluster.control_planes):
        require_reachable(run, run.request.arguments)
    empty = {host.name for host in cluster.etcd_members} - earlier.with_data
    skip_hosts(run, {*lost, *empty, *drained_hosts(run)})
    gathered = gather(run, preflight=False, goes_back=ATTEMPT in run.memory, version=earlier.record.kubernetes)
    if not any((member := initial.facts.get(STATUS, None)) and member.leader for initial in gathered.values()):
        recover = command_without(("recover",), [*without, *lost])
        raise PreflightFailed(
            f"etcd has lost its quorum since {earlier.record.arguments} was restored; nothing was changed",
            hint=Advice("bring its members back; if they are lost, {} keeps the current data", recover),
            code="restore-no-quorum",
        )
    for name in sorted(run.cluster.away):
        run.emit(Note("is skipped; afterward, `kbootstrap status` shows how to bring it back", name, "warning"))
    *_, unfence = data_stages(run, "restore-undo", gathered, hosts_keys(cluster, gathered), earlier.record)
    return Proposal([unfence, *start_stages(run, gathered, without)], Prompt.ON_TERMINAL, health=run.cluster)


def send_stage(run: Run, database: Path) -> Stage:
    """Return the stage that uploads a snapshot to all etcd hosts."""
    members = {host.name: run.connections[host.name] for host in run.cluster.etcd_members}

    def send() -> None:
        on_all(members, lambda name, host: _send_snapshot(name, host, database, run.emit))

    return action(run, "send", f"send the snapshot to {', '.join(members)}", send, reported=False)


def _send_snapshot(name: str, connection: Connection, database: Path, emit: Sink) -> None:
    """Upload the snapshot to an etcd host, readable only by root."""
    with reported_phase(emit, "send", name):
        digest = sha256_of(database)
        checksum = f"printf '%s  %s\\n' {digest} {SNAPSHOT} | sha256sum --check --status"
        if connection.run(checksum, timeout=SEND_SECONDS).ok:
            return
        connection.run(f"mkdir -p -m 700 {STAGE} && chmod 700 {STAGE}").require("cannot create the snapshot directory")
        connection.put_file(str(database), str(SNAPSHOT), mode=0o600)
        connection.run(checksum, timeout=SEND_SECONDS).require(
            "the uploaded snapshot is corrupt: its SHA-256 differs from the original's", hint="run the command again"
        )
