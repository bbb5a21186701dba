"""`recover`: after etcd has lost its quorum for good, start a new etcd cluster from the newest data on any member.

That data becomes a snapshot, which is restored like a backup: on all reachable etcd hosts, with a new cluster ID and a
higher revision, and with the old data kept for an undo. A recovery can be killed at any point and run again.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path, PurePath, PurePosixPath

from kbootstrap.backups.archives.sources import HostDirectory, Source
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.serving.etcd import ETCD_BINARIES
from kbootstrap.backups.serving.on_host import HostScratch, host_scratch
from kbootstrap.backups.serving.placement import binaries_for_host
from kbootstrap.components.binaries import ETCD
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.engine.journal import current_time
from kbootstrap.errors import (
    Advice,
    HostsFailed,
    InvalidInput,
    PreflightFailed,
)
from kbootstrap.events import Note, reported_phase
from kbootstrap.facts.fact import Facts
from kbootstrap.health.status.status import Status, read_basic_status
from kbootstrap.hosts.connected import Hosts
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.forks import line_of
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.restore import survivors
from kbootstrap.operations.restore.decision import Action, RecoveryWanted, next_action
from kbootstrap.operations.restore.earlier import Earlier, Progress, succeeding
from kbootstrap.operations.restore.installation import installation_of
from kbootstrap.operations.restore.liveness import require_lost, require_no_quorum
from kbootstrap.operations.restore.stages import (
    UNDO,
    abandoning,
    advice_on_loss,
    any_hosts,
    command_without,
    observe,
    plan_replacement,
    propose_completion,
    send_stage,
)
from kbootstrap.operations.restore.steps import FINISHED, STAGE
from kbootstrap.operations.restore.survivors import Survivor, newer_backups
from kbootstrap.operations.restore.validation import SPACES, SPARE_BYTES, require_free_space
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.artifacts import release_of
from kbootstrap.private import private_dir
from kbootstrap.records.admission import RESTORES
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


@dataclass(frozen=True, slots=True)
class RecoverySummary:
    """A recovery, the restore or recovery before it, and the hosts that it abandons."""

    record: RestoreRecord
    earlier: Earlier | None
    without: tuple[str, ...]
    survivors: Sequence[Survivor] = ()
    """The data on each etcd host that has any; empty if only the rest of `earlier` is done."""


@dataclass(frozen=True, slots=True)
class Recover:
    """Abandons the hosts in `without`, and uses the newest data or that of `survivor`."""

    without: tuple[str, ...] = ()
    survivor: str | None = None

    @property
    def request(self) -> Request:
        return Request(Kind.RECOVER)

    def needs(self, cluster: Cluster) -> Needs:
        members = [host.name for host in cluster_without(cluster, self.without).etcd_members]
        if self.survivor not in (None, *members):
            raise InvalidInput(f"--from {self.survivor} is not a remaining etcd host", hint=f"use {', '.join(members)}")
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal[RecoverySummary]:
        everyone, installation = Hosts(run.cluster, run.connections), installation_of(run.cluster)
        with reported_phase(run.emit, "quorum"):
            status = read_basic_status(run.cluster, run.connections, run.unreachable)
            if status.endpoint.responded and not any(member.leader for member in status.etcd.intact_members.values()):
                # An apiserver stays ready for a moment after etcd has lost its leader.
                status = read_basic_status(run.cluster, run.connections, run.unreachable)
            run = abandoning(run, self.without)
            members = (member for name, member in status.etcd.members.items() if name in run.connections)
            observed = observe(run, has_leader=any(member and member.leader for member in members))
        earlier, inventory = observed.earlier, everyone.cluster
        if earlier and next_action(observed, RecoveryWanted(self.survivor)).action == Action.COMPLETE:
            return self._propose_completion(run, inventory, earlier)
        lost = {*self.without} - {*installation.reinstalled(everyone, self.without)}
        self._require_outage(run, everyone, status, earlier, lost)
        run, facts = installation.gather(run)
        pki, snapshot = (
            installation.current_keys(run, facts),
            run.resources.enter_context(private_dir()) / survivors.SNAPSHOT,
        )
        with _examining(run, facts, self._sources(run, facts, status.etcd.emptied, earlier), earlier) as (
            candidates,
            fetch,
        ):
            chosen = survivors.choose_survivor(candidates, self.survivor)
            require_free_space(chosen.db_bytes, facts, run.cluster, installation.data_space)
            fetch(chosen, snapshot)
        summary = RecoverySummary(succeeding(earlier, _record(run, chosen)), earlier, self.without, candidates)
        _warn_of_alternatives(run, summary, chosen, quorum(len(inventory.etcd_members)))

        @contextmanager
        def checked_again(run: Run) -> Iterator[None]:
            with reported_phase(run.emit, "quorum"):  # the lost hosts may have returned while the user was asked
                remaining = Hosts(inventory, run.connections)
                self._require_outage(run, remaining, read_basic_status(inventory, run.connections), earlier, lost)
            yield

        run = _offering_undo(run, inventory, len(candidates), self.without)
        run, replacement, unfence = plan_replacement(run, installation, "restore", facts, pki, summary.record)
        stages = [
            send_stage(run, snapshot),
            *replacement,
            unfence,
            *installation.start(run, facts, self.without, FINISHED),
        ]
        return Proposal(run, stages, Prompt.CLUSTER_NAME, summary=summary, around=checked_again, health=run.cluster)

    def _propose_completion(self, run: Run, inventory: Cluster, earlier: Earlier) -> Proposal[RecoverySummary]:
        # The command that resumes an earlier release's recovery does not name the abandoned hosts.
        former = [
            name for name in run.unreachable if run.cluster.host(name).is_etcd and name not in earlier.record.members
        ]
        without = (*self.without, *former)
        run = _offering_undo(abandoning(run, former), inventory, len(earlier.with_previous_data), without)
        return propose_completion(run, inventory, earlier, without, RecoverySummary(earlier.record, earlier, without))

    def _require_outage(
        self, run: Run, reachable: Hosts, status: Status, earlier: Earlier | None, lost: Collection[str]
    ) -> None:
        """Raise unless the cluster is down, and exactly the `lost` hosts are."""
        try:
            require_no_quorum(status, unfinished=bool(earlier and earlier.is_provisional))
        except PreflightFailed as error:
            if earlier and earlier.is_replaced and earlier.is_taken_over:
                error.hint = Advice("{} ends the unfinished restore, and keeps the current data", "resume")
            elif any(operation.kind in RESTORES for operation in run.taken_over):
                absent = [
                    name for name in self.without if name not in reachable.connections
                ]  # the quorum may need the others
                error.hint = Advice("{} rolls back what is unfinished", command_without(UNDO, absent))
            raise
        if run.unreachable:
            raise HostsFailed(
                "some hosts cannot be reached",
                [*run.unreachable.values()],
                hint="bring them back if you can. A host behind a network partition may still be serving: only if they"
                " are powered off and will not return with their data, " + advice_on_loss(run, run.request.arguments),
            )
        require_lost(reachable.cluster, lost, reachable.connections, status)

    def _sources(
        self, run: Run, facts: Mapping[str, Facts], emptied: Collection[str], earlier: Earlier | None
    ) -> dict[str, PurePosixPath]:
        """Return the directory with each member's data, which an interrupted restore or recovery may have moved."""
        members = member_setups(run.cluster, run.connections)
        current = {name: member.data / "member" for name, member in members.items()}
        if earlier is None or not earlier.is_provisional:
            return {name: path for name, path in current.items() if facts[name][HAS_DATA] and name not in emptied}
        aside, survivor = earlier.record.aside / "member", earlier.record.survivor
        previous = {
            name: member.data / aside if name in earlier.aside else current[name]
            for name, member in members.items()
            if name in earlier.with_previous_data
        }
        copies = {name: path for name, path in current.items() if name in earlier.moved & earlier.with_data}
        has_no_new_host = survivor and {*members} <= {*earlier.record.members}
        if has_no_new_host and earlier.progress == Progress.HALTED and not self.survivor:  # keep the earlier choice
            return {survivor: previous[survivor]} if survivor in previous else copies or previous
        return previous or copies


def _record(run: Run, chosen: Survivor) -> RestoreRecord:
    members = tuple(host.name for host in run.cluster.etcd_members)
    backup = f"the data of {chosen.host}"
    return RestoreRecord(backup=backup, run=run.owner.run, began=current_time(), survivor=chosen.host, members=members)


def _offering_undo(run: Run, inventory: Cluster, with_data: int, without: Collection[str]) -> Run:
    can_start = with_data >= quorum(len(inventory.etcd_members))  # fewer members cannot start with their former data
    return run.with_rollback(command_without(UNDO, without)) if can_start else run


@contextmanager
def _examining(
    run: Run, facts: Mapping[str, Facts], data: Mapping[str, PurePosixPath], earlier: Earlier | None
) -> Iterator[tuple[tuple[Survivor, ...], Callable[[Survivor, Path], None]]]:
    """Yield the members whose `data` was examined, and a function that fetches one's snapshot. A dry run takes none."""
    hosts = run.connections
    on_all(data, lambda name, member: _require_scratch_space(hosts[name], facts[name], member))
    with ExitStack() as stack:
        scratches = {name: stack.enter_context(host_scratch(hosts[name], 0)) for name in data if not run.dry_run}

        def examine(name: str, member: PurePosixPath) -> Survivor:
            with reported_phase(run.emit, "examine", name):
                if run.dry_run:
                    is_aside = earlier and member.parent.match(str(earlier.record.aside))
                    status = None if is_aside else facts[name][etcd.STATUS]
                    survivor = survivors.read_survivor(hosts[name], member)
                    return replace(survivor, revision=status.revision if status else 0)
                return survivors.take_snapshot(scratches[name], _etcd_binaries(run, scratches[name]), member)

        def fetch(chosen: Survivor, snapshot: Path) -> None:
            if scratches:
                with reported_phase(run.emit, "fetch", chosen.host):
                    scratches[chosen.host].take_file(survivors.SNAPSHOT, snapshot)

        yield tuple(on_all(data, examine).values()), fetch


def _require_scratch_space(host: Connection, facts: Facts, member: PurePosixPath) -> None:
    """Raise PreflightFailed unless a host has space for a copy of its member's directory, and for a snapshot of it."""
    sizes = host.run(sh(t"du --summarize --bytes {member}; stat --format=%s {member}/snap/db")).text
    needed = SPARE_BYTES + sum(int(line.split()[0]) for line in sizes.splitlines())
    space = facts[SPACES[STAGE]]
    if space.free_bytes < needed:
        raise PreflightFailed(
            f"{host.name}: {space.mount} has {space.free_bytes >> 20} MiB free, and a copy of etcd's data needs"
            f" {needed >> 20} MiB",
            hint=f"free up space there, but keep {member}",
        )


def _etcd_binaries(run: Run, scratch: HostScratch) -> PurePath:
    """Return a directory on the host with working etcd binaries: the installed ones, or else uploaded ones."""
    installed = ETCD.path().parent
    if scratch.connection.run(sh(t"cd {installed} && ./etcd --version && ./etcdctl version && ./etcdutl version")).ok:
        return installed
    wanted = [release_of(run.cluster).ref(name) for name in ETCD_BINARIES]
    for name, file in binaries_for_host(run.cluster, scratch.connection, wanted, run.emit).items():
        scratch.connection.put_file(str(file), str(scratch.path(name)), mode=0o700)
    return scratch.directory


def _warn_of_alternatives(run: Run, recovery: RecoverySummary, chosen: Survivor, needed: int) -> None:
    """Warn if starting the members may be enough, or if backups are newer than the chosen data."""
    cluster, emit = run.cluster, run.emit
    intact = [
        survivor.host
        for survivor in recovery.survivors
        if not survivor.log_error and survivor.log.cluster == chosen.log.cluster
    ]
    if len(intact) >= needed and not recovery.record.attempt:
        advice = "starting etcd there may be enough; `kbootstrap status` shows what keeps it down"
        emit(Note(f"a quorum of members has etcd's data ({', '.join(intact)}): {advice}", level="warning"))
    if not cluster.settings.backup.on:
        return
    hosts: list[Source] = [HostDirectory(run.connections[host.name]) for host in cluster.etcd_members]
    with reported_phase(emit, "backups"), target_sources(cluster, emit) as targets:
        own = [source.of_line(line_of(cluster.forks)) for source in (*targets, *hosts)]
        if newer := newer_backups(cluster.name, chosen, own, emit):
            restore = " --without ".join(("kbootstrap restore --identity KEYFILE", *recovery.without))
            emit(Note(f"the backups are newer: {newer}; `{restore}` uses them instead", level="warning"))
